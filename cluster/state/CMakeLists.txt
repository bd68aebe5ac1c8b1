nl_library(nl_state
    SOURCES access.c agents.c apply.c apply_access.c apply_agent.c apply_clock.c apply_config.c apply_delete.c apply_join.c apply_label.c apply_login.c apply_named.c apply_node.c apply_notify.c apply_pause.c apply_prune.c apply_register.c apply_schedule.c
        failure_events.c failures.c fleet.c notify_groups.c notify_output.c notify_stops.c orphans.c other_machine.c
        apply_submit.c apply_task.c apply_token.c attempts.c check.c dedup.c draft.c edits.c
        events.c expired.c gone.c hash.c hold.c idmap.c join_tokens.c ledger.c memory.c message.c names.c nodes.c notes.c notify_events.c notify_queue.c order.c record.c refs.c
        restore.c retention.c revert.c rights.c rules.c schedule_results.c search.c snapshot.c specs.c state.c table.c tails.c tasks.c
        apply_machine.c boots.c machines.c machines_v17.c schedule_hosts.c skipped_hosts.c triggers.c turns.c untracked.c users.c
        runs/actions.c runs/commands.c runs/create.c runs/engine.c runs/guards.c runs/hooks.c runs/host.c runs/ids.c runs/kept.c runs/legacy.c
        runs/ownerless.c runs/pacing.c runs/pick.c runs/records.c runs/results.c runs/retention.c runs/room.c runs/scope.c runs/start.c
        runs/tasks.c runs/unfinished.c runs/capacity.c runs/known_good.c runs/lock_queue.c runs/service.c
        runs/plan_hosts.c runs/unfinished_index.c
    LINK nl_proto
    PRIVATE_LINK nl_selector nl_messages nl_base nl::xxhash)
