"""Generates valid Ansible inventories from a seed.

Every host and group name contains the seed, so one ansible-inventory process can read all cases.
"""

import json
import random
import re

# In these templates, {n} is replaced by the seed.
HOSTS = """
    a.c{n} b.c{n} Web_1.c{n} db-2.c{n} a.c{n}:2222 [b.c{n}]:22 odd.c{n}_:22
    w[1:3].c{n} w[2:6:2].c{n} w[08:10].c{n} w[9:011].c{n} w[:1].c{n} w[:1].c{n}:22 w[3:4].c{n}:22
    r[a:c].c{n} r[a:e:2].c{n} r[y:B].c{n} [a:b]-[1:2].c{n}
    10.0.{n}.1 10.0.{n}.[1:2]:22 fd00:{n}::1 [fd00:{n}::2]:22 fd00:{n}::[1:2] [fd00:{n}::[2:3]]:22
""".split()
VARIABLES = [
    "ansible_port=22",
    "peers=a.c{n},x.c{n}",
    "peers='b.c{n} x.c{n}'",
    'note="say \\"x y\\" # z"',
    "note=x\\ y",
    "list=[1,2]",
    "map=\"{{'k': 'v'}}\"",
    "empty=",
    "x.c{n},k=v",
    "args='-o ProxyCommand=\"ssh -W %h:%p x\"'",
    "color=#fff x.c{n}",
]
COMMENTS = ["", "", "", " # x.c{n}", "\t# see [x]", " # it's a: b"]
FILLERS = ["# x.c{n}", "; x.c{n} y:", "", "  ", "#[x]", "\f"]
IGNORED = ".hidden README.md x.txt x.bak x~ x.orig x.cfg x.retry vars_plugins/x".split()


def seed_of(name):
    """Returns the seed of the case that a host or group name belongs to."""
    found = re.search(r"[._]c(\d+)|^10\.0\.(\d+)|^fd00:(\d+)", name)
    return int(found[found.lastindex]) if found else None


class Case:
    def __init__(self, seed):
        self.seed = seed
        self.random = random.Random(seed)
        # A group has only later groups as children, so there are no cycles.
        self.groups = [f"{name}_c{seed}" for name in ("prod", "eu-west", "Web.1", "db", "frozen")]

    def pick(self, choices):
        return self.random.choice(choices).format(n=self.seed)

    def some(self, choices, most):
        return [self.pick(choices) for _ in range(self.random.randint(0, most))]

    def chance(self, probability):
        return self.random.random() < probability

    def children(self, group):
        later = self.groups[self.groups.index(group) + 1 :] if group != "all" else self.groups
        return [child for child in later if self.chance(0.3)]

    # ---- INI ----

    def host_lines(self):
        lines = []
        for host in self.some(HOSTS, 3):
            word = self.pick(["{{}}", "{{}}", "'{{}}'", '"{{}}"']).format(host)
            line = self.pick([" ", "\t"]).join([word, *self.some(VARIABLES, 2)])
            line += self.pick(COMMENTS)
            # Skip a line that is enclosed in brackets, because Ansible would read it as an invalid
            # section header.
            if not (line.startswith("[") and line.endswith("]")):
                lines.append(line)
        return lines

    def ini(self):
        sections = [(name, self.host_lines()) for name in self.some(["all", "ungrouped"], 2)]
        for group in self.groups:
            for _ in range(self.random.randint(1, 2)):
                sections.append((group + self.pick(["", "", ":hosts"]), self.host_lines()))
        for group in ["all", *self.groups]:
            children = [child + self.pick(COMMENTS) for child in self.children(group)]
            sections.append((f"{group}:children", children))
        self.random.shuffle(sections)
        for group in self.some(self.groups, 2):
            sections.append((f"{group}:vars", [f"peer = x.c{self.seed}", "list=[1, 2]"]))
        lines = self.host_lines()
        for title, body in sections:
            lines += [f"[{title}]{self.pick(COMMENTS)}", *self.some(FILLERS, 1), *body]
        end = self.pick(["\n", "\n", "\r\n"])
        return end.join(self.pick(["", "", "  "]) + line for line in lines) + self.pick(["", end])

    # ---- YAML ----

    def mapping(self, kind, entries, indent):
        """Returns a YAML mapping in block or flow style, possibly with a merge key, or an alias of
        an earlier mapping."""
        earlier = self.anchors.setdefault(kind, [])
        if earlier and self.chance(0.15):
            return f"*{self.pick(earlier)}"
        sources = [f"*{name}" for name in self.some(earlier, 2)] if earlier else []
        lines = [f"{key}: {value(indent + '  ')}" for key, value in entries]
        if sources and self.chance(0.5):
            merged = sources[0] if len(sources) == 1 else f"[{', '.join(sources)}]"
            lines.insert(self.random.randint(0, len(lines)), f"<<: {merged}")
        self.anchor_count += 1
        earlier.append(f"m{self.anchor_count}")
        if not any("\n" in line for line in lines) and (not lines or self.chance(0.3)):
            return f"&{earlier[-1]} {{{', '.join(line + ' ' for line in lines)}}}"
        return f"&{earlier[-1]}" + "".join(f"\n{indent}{line}" for line in lines)

    def yaml_hosts(self, indent):
        if self.chance(0.25):
            return self.pick(["", "~", "null", "a.c{n}", json.dumps(self.pick(HOSTS))])
        values = ["", "~", "{{}}", "{{hosts: x.c{n}}}", "{{note: !unsafe 'a: b'}}"]
        hosts = [(json.dumps(host), lambda _: self.pick(values)) for host in self.some(HOSTS, 3)]
        return self.mapping("hosts", hosts, indent)

    def yaml_groups(self, groups):
        return [(g, lambda indent, g=g: self.yaml_group(g, indent)) for g in groups]

    def yaml_group(self, group, indent):
        if self.chance(0.15):
            return ""
        children = self.children(group) if group != "ungrouped" else []
        keys = [("hosts", self.yaml_hosts)] * self.random.choice([0, 1, 1, 1, 2])
        if len(children) == 1 and self.chance(0.5):
            keys.append(("children", lambda _: children[0]))
        elif children:
            nested = self.yaml_groups(children)
            keys.append(("children", lambda i: self.mapping(f"{group} children", nested, i)))
        if self.chance(0.3):
            keys.append(("vars", lambda _: f"{{children: x.c{self.seed}}}"))
        self.random.shuffle(keys)
        # A mapping with children may be reused only within the same group. Under another group, it
        # could create a cycle.
        return self.mapping(group if children else "leaf", keys, indent)

    def yaml(self):
        self.anchors, self.anchor_count = {}, 0
        top = self.some(["all", "ungrouped", *self.groups], 4) + ["all"]
        lines = [f"{key}{self.pick([':', ' :'])} {fn('  ')}" for key, fn in self.yaml_groups(top)]
        start = self.pick(["", "---\n", "# a comment\n\n", "%YAML 1.1\n---\n"])
        return start + "\n".join(lines) + self.pick(["", "\n", "\n...\n"])

    def json(self):
        groups = {
            group: {
                "hosts": dict.fromkeys(self.some(HOSTS, 3)),
                "children": dict.fromkeys(self.children(group)),
            }
            for group in ["all", *self.groups]
        }
        return json.dumps(groups, indent=self.random.choice([None, 2, "\t"]))

    # ---- files ----

    def write_file(self, stem, in_directory):
        text, suffixes = self.random.choice(
            [(self.ini, ["", ".inv"] if in_directory else ["", ".ini"])] * 3
            + [(self.yaml, ["", ".yml", ".yaml"])] * 3
            + [(self.json, [".json"])]
        )
        path = stem.with_name(stem.name + self.pick(suffixes))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text().encode())
        return path

    def write(self, directory):
        """Writes a file or a directory, and returns its path."""
        path = directory / f"case{self.seed}"
        if self.seed % 4 != 0:
            return self.write_file(path, in_directory=False)
        for name in ("10-first", "Second", "more/third"):
            self.write_file(path / name, in_directory=True)
        for name in [*IGNORED, "group_vars/nobody", "host_vars/nobody"]:
            (path / name).parent.mkdir(exist_ok=True)
            (path / name).write_text(f"ignored.c{self.seed}\n")
        return path
