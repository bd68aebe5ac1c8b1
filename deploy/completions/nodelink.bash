# Bash completion of nodelink. Commands, flags and states come from its own --help, so they are never
# out of date; ids of agents and tasks from the cluster, if it answers within a second.

_nodelink_commands() {
    nodelink --help 2>/dev/null |
        awk '/^flags/ { exit }
            /^  [a-z]/ { name = substr($0, 3, 20); sub(/ +$/, "", name); print name }'
}

# Only what an id may look like: bash would carry out a $(...) among the words.
_nodelink_ids() { # COMMAND...
    nodelink "$@" --stale --timeout 1s 2>/dev/null </dev/null |
        awk 'NR > 1 && $1 ~ /^[A-Za-z0-9._:@-]+$/ { print $1 }'
}

_nodelink_nodes() {
    nodelink node list --timeout 1s 2>/dev/null </dev/null |
        awk 'NR > 1 && $1 ~ /^[A-Za-z0-9._:-]+$/ { print $1 }'
}

_nodelink_names() { # COMMAND...: the first column
    nodelink "$@" --timeout 1s 2>/dev/null </dev/null |
        awk 'NR > 1 && $1 ~ /^[A-Za-z0-9._:-]+$/ { print $1 }'
}

_nodelink_states() {
    nodelink task list --help 2>/dev/null | sed -n 's/ (.*//; s/,//g; s/.*--state STATE *//p'
}

_nodelink_operands() { # COMMAND, and how many of its operands are there already
    local usage
    # shellcheck disable=SC2086
    usage=$(nodelink $1 --help 2>/dev/null | sed -n '1s/^usage: nodelink //p')
    [[ $2 -gt 0 && $usage != *"[ID...]"* ]] && return
    case "${usage#"$1"}" in
        " AGENT"*) _nodelink_ids agent list; _nodelink_names group list | sed 's/^/@/' ;;
        " NODE"*) _nodelink_nodes ;;
        " RUN"*) _nodelink_names run list ;;
        " NAME"*) [[ $1 != @(schedule|job|group)\ * || $1 == *add ]] || _nodelink_names "${1% *}" list ;;
        " ID"*)
            if [[ $1 == "agent join-token"* ]]; then
                return
            elif [[ $1 == agent* ]]; then
                _nodelink_ids agent list
            elif [[ $1 == "task cancel" ]]; then
                _nodelink_ids task list -s pending -s dispatched -s running -s unknown
            else
                _nodelink_ids task list
            fi
            ;;
    esac
}

_nodelink_words() { # WORD...: what may come next
    local typed="$*" front="${*:+$* }" name found="" next=""
    while read -r name; do
        [[ "$typed " == "$name "* && ${#name} -gt ${#found} ]] && found=$name
        [[ $name == "$front"* ]] && next+="${name#"$front"}"$'\n'
    done < <(_nodelink_commands)
    cut -d ' ' -f 1 <<<"$next" | sort -u
    if [ -n "$found" ]; then
        # shellcheck disable=SC2086
        set -- ${typed#"$found"}
        _nodelink_operands "$found" $#
    fi
}

_nodelink() {
    local current=${COMP_WORDS[COMP_CWORD]} previous=${COMP_WORDS[COMP_CWORD - 1]}
    local typed=() words i
    for ((i = 1; i < COMP_CWORD; i++)); do
        [ "${COMP_WORDS[i]}" = -- ] && return # the command to run is not ours
        [[ ${COMP_WORDS[i]} == -* ]] && break
        typed+=("${COMP_WORDS[i]}")
    done
    case "$previous" in
        -o | --output) words="table json" ;;
        --cluster) words=$(nodelink cluster list 2>/dev/null | awk 'NR > 1 && $1 ~ /^[A-Za-z0-9._:-]+$/ { print $1 }') ;;
        --dir | --cwd | --output-dir) mapfile -t COMPREPLY < <(compgen -d -- "$current") && return ;;
        --token-file | --out | --hosts-from) mapfile -t COMPREPLY < <(compgen -f -- "$current") && return ;;
        -s | --state) words=$(_nodelink_states) ;;
        --retry-failed | --run) words=$(_nodelink_names run list) ;;
        --schedule) words=$(_nodelink_names schedule list) ;;
        --job | -j) words=$(_nodelink_names job list) ;;
        @) words=$(_nodelink_names group list) ;; # where bash takes it for a word of its own
        --agent) words=$(_nodelink_ids agent list) ;;
        *)
            if [[ $current == -* ]]; then
                words=$(nodelink "${typed[@]}" --help 2>/dev/null | grep -oE -- '--[a-z][a-z-]*')
            else
                words=$(_nodelink_words "${typed[@]}")
            fi
            ;;
    esac
    # Of a selection of agents, which is often in quotes, the last term.
    current=${current#[\'\"]}
    local last=${current##*[,!&]}
    mapfile -t COMPREPLY < <(compgen -P "${current%"$last"}" -W "$words" -- "$last")
}

complete -F _nodelink nodelink
