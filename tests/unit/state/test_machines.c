// Tests which machine gets an agent's name (P26), with models of the link process.
#include "tests/unit/state/machine_model.h"

// ---- the original ----------------------------------------------------------

static void the_original_never_waits(void **unused) {
    (void)unused;
    ADMITTED(&original);  // a failover that the cluster has not noticed yet
    restart(&original);
    ADMITTED(&original);
    new_hello(&original);
    fx_expect(deliver_hello(&original), NL_OUTCOME_OK);  // its Welcome is lost
    for (int i = 0; i < 3; i++) {
        new_hello(&original);  // and these never arrive
    }
    ADMITTED(&original);
    original.address = "10.0.0.2:1";
    original.machine.has_stream = true;
    ADMITTED(&original);
    disconnect();
    reboot(&original);
    original.machine.hostname = "another-container";
    original.machine.firmware = 0;  // it runs without root now
    ADMITTED(&original);
    assert_int_equal(agent()->machines->holder->number, 1);
}

static void a_read_only_disk_causes_no_wait(void **unused) {
    (void)unused;
    original.read_only = true;
    for (int i = 0; i < 3; i++) {
        ADMITTED(&original);
        ADMITTED(&original);
        disconnect();
        reboot(&original);
    }
}

static void after_a_power_cut_it_waits_only_for_the_dead_stream(void **unused) {
    (void)unused;
    reboot(&original);
    WAITS(&original);
    assert_int_equal(call(&original, NL_MACHINE_CHECK), NL_MACHINE_WAITS);
    disconnect();
    ADMITTED(&original);
    assert_int_equal(agent()->machines->n_others, 0);
}

static void a_reboot_under_a_new_host_name_keeps_the_tasks(void **unused) {
    (void)unused;
    original.supervisor = "first";
    ADMITTED(&original);
    fx_submit(&fx, "t1", "a1", "true", 0);
    reboot(&original);
    original.supervisor = "second";
    original.machine.hostname = "dhcp-7";
    assert_int_equal(attempt(&original).value, NL_WAIT_FOR_STREAM);
    disconnect();
    ADMITTED(&original);
    assert_int_equal(nl_state_task(fx.state, "t1")->state, NL_TASK_DISPATCHED);
}

static void a_late_hello_changes_nothing(void **unused) {
    (void)unused;
    new_hello(&original);
    struct host earlier = original;
    ADMITTED(&original);
    fx_expect(deliver_hello(&earlier), NL_OUTCOME_STALE);
    assert_int_equal(agent()->machines->n_others, 0);
}

static void a_migrated_or_reverted_host_returns_once_it_is_lost(void **unused) {
    (void)unused;
    struct host with_memory = original, disk_only = perfect_copy();
    struct host migrated = copy_on_other_hardware();
    struct host *hosts[] = {&with_memory, &disk_only, &migrated};
    for (size_t i = 0; i < 3; i++) {
        struct host *running = i == 0 ? &original : hosts[i - 1];
        ADMITTED(running);
        ADMITTED(running);
        fx.time_ms += NL_MACHINES_WAIT_MS;
        WAITS(hosts[i]);
        disconnect();
        WAITS(hosts[i]);
        lose();
        ADMITTED(hosts[i]);
    }
}

static void the_wait_ends_without_a_grace_period_too(void **unused) {
    (void)unused;
    struct host migrated = copy_on_other_hardware();
    disconnect();
    fx_unreachable(&fx, "a1", agent()->epoch);
    WAITS(&migrated);
    fx.time_ms += NL_MACHINES_WAIT_MS;
    ADMITTED(&migrated);
}

static void a_volume_can_move_back_and_forth(void **unused) {
    (void)unused;
    uint64_t first = original.machine.firmware;
    for (uint64_t i = 1; i <= 4; i++) {
        disconnect();
        reboot(&original);
        original.machine.firmware = first + 1000 * (i % 2);
        WAITS(&original);
        lose();
        ADMITTED(&original);
        fx_expect(answer_probe(&original), NL_OUTCOME_NOTHING);
    }
}

static void a_container_can_return_to_an_earlier_kernel(void **unused) {
    (void)unused;
    uint64_t first = original.machine.boot;
    disconnect();
    reboot(&original);
    ADMITTED(&original);
    disconnect();
    restart(&original);
    original.machine.boot = first;
    ADMITTED(&original);
    assert_false(agent()->machines->just_changed);
}

static void one_common_interface_is_the_same_hardware(void **unused) {
    (void)unused;
    original.interfaces[0] = 1;
    original.machine.interfaces.len = NL_MACHINE_VALUE_SIZE;
    original.machine.firmware = 0;
    ADMITTED(&original);
    struct host copy = perfect_copy();
    copy.interfaces[0] = 2;
    disconnect();
    WAITS(&copy);
    reboot(&original);
    original.interfaces[0] = 3;
    original.interfaces[NL_MACHINE_VALUE_SIZE] = 1;
    original.machine.interfaces.len += NL_MACHINE_VALUE_SIZE;
    ADMITTED(&original);
}

static void lost_state_or_a_new_token_causes_no_wait(void **unused) {
    (void)unused;
    disconnect();
    original.machine.storage++;
    original.machine.saved_epoch = 0;
    restart(&original);
    ADMITTED(&original);
    struct host replacement = copy_on_other_hardware();
    fx_token(&fx, "a1", 2);
    replacement.token = 2;
    WAITS(&replacement);
    disconnect();
    ADMITTED(&replacement);
}

static void a_host_is_ahead_of_a_restored_cluster(void **unused) {
    (void)unused;
    size_t len = 0;
    uint8_t *backup = fx_snapshot(fx.state, &len);
    for (int i = 0; i < 10; i++) {
        ADMITTED(&original);
    }
    assert_int_equal(nl_state_restore(fx.state, backup, len), NL_OK);
    free(backup);
    ADMITTED(&original);
}

// ---- copies ----------------------------------------------------------------

static void a_copy_stays_a_copy(void **unused) {
    (void)unused;
    struct host copies[] = {perfect_copy(), copy_on_other_hardware()};
    copies[1].read_only = true;  // the cluster remembers this one, and the other one its own mark
    expose(&copies[0]);
    expose(&copies[1]);
    assert_int_equal(agent()->epoch, 1);
    lose();
    for (size_t i = 0; i < 2; i++) {
        reboot(&copies[i]);
        REFUSED(&copies[i]);
        assert_int_equal(call(&copies[i], NL_MACHINE_RENEW), NL_MACHINE_COPY);
    }
    reboot(&original);
    ADMITTED(&original);
}

static void many_copies_are_bounded_and_stay_refused(void **unused) {
    (void)unused;
    struct host copies[2 * NL_MACHINES_OTHERS_MAX];
    for (size_t i = 0; i < sizeof copies / sizeof *copies; i++) {
        copies[i] = copy_on_other_hardware();
        expose(&copies[i]);
    }
    lose();
    for (size_t i = 0; i < sizeof copies / sizeof *copies; i++) {
        reboot(&copies[i]);
        REFUSED(&copies[i]);
    }
    assert_int_equal(agent()->machines->n_others, NL_MACHINES_OTHERS_MAX);
}

static void a_copy_does_not_win_during_a_short_absence(void **unused) {
    (void)unused;
    struct host copy = copy_on_other_hardware();
    disconnect();
    WAITS(&copy);
    ADMITTED(&original);
    fx_expect(decide(NODELINK__V1__AGENT_MACHINE__VERB__REFUSE, 9, 1), NL_OUTCOME_NOTHING);
    fx_expect(answer_probe(&original), NL_OUTCOME_OK);
    REFUSED(&copy);
}

static void feature_version_17_gives_the_name_back_at_once(void **unused) {
    (void)unused;
    reopen_at(NL_FEATURE_MACHINES);
    struct host copy = copy_on_other_hardware();
    lose();
    assert_int_equal(call(&copy, NL_MACHINE_RENEW), NL_MACHINE_SAME);
    assert_int_equal(call(&copy, NL_MACHINE_LEAVE), NL_MACHINE_COPY);
    ADMITTED(&copy);
    assert_int_equal(call(&copy, NL_MACHINE_CHECK), NL_MACHINE_SAME);
    assert_int_equal(call(&original, NL_MACHINE_LEAVE), NL_MACHINE_COPY);
    disconnect();
    reboot(&copy);
    ADMITTED(&copy);
    fx_submit(&fx, "t1", "a1", "true", 0);
    reboot(&original);
    ADMITTED(&original);
    assert_string_equal(nl_state_task(fx.state, "t1")->reason, NL_REASON_OTHER_MACHINE);
    copy.machine.evicted = true;
    expose(&copy);
}

static void an_earlier_holder_waits_for_its_successor(void **unused) {
    (void)unused;
    struct host successor = copy_on_other_hardware();
    lose();
    ADMITTED(&successor);
    fx_submit(&fx, "t1", "a1", "true", 0);
    reboot(&original);
    assert_int_equal(attempt(&original).value, NL_WAIT_REPLACED);
    fx_expect(decide(NODELINK__V1__AGENT_MACHINE__VERB__REFUSE, 9, successor.epoch),
              NL_OUTCOME_NOTHING);
    WAITS(&original);
    assert_int_equal(call(&original, NL_MACHINE_CHECK), NL_MACHINE_SAME);
    assert_int_equal(call(&original, NL_MACHINE_RENEW), NL_MACHINE_WAITS);
    assert_int_equal(call(&original, NL_MACHINE_LEAVE), NL_MACHINE_COPY);
    original.machine.other_name = true;
    assert_int_equal(call(&original, NL_MACHINE_CHECK), NL_MACHINE_COPY);
    original.machine.other_name = false;
    disconnect();
    WAITS(&original);
    lose();
    fx.time_ms += MINUTE_MS;
    ADMITTED(&original);
    assert_int_equal(agent()->machines->holder->number, 1);
    assert_int_equal(nl_state_task(fx.state, "t1")->state, NL_TASK_FAILED);
    WAITS(&successor);
}

static void a_forgotten_machine_waits_out_a_slow_reboot(void **unused) {
    (void)unused;
    struct host successor = copy_on_other_hardware();
    lose();
    ADMITTED(&successor);
    WAITS(&original);
    fx.time_ms += DAY_MS;
    for (int reboots = 0; reboots < 2; reboots++) {
        lose();
        fx.time_ms += NL_MACHINES_WAIT_MS - MINUTE_MS;
        WAITS(&original);
        reboot(&successor);
        ADMITTED(&successor);
    }
    lose();
    fx.time_ms += NL_MACHINES_WAIT_MS;
    ADMITTED(&original);
}

static void the_previous_holder_of_feature_version_17_is_no_copy(void **unused) {
    (void)unused;
    reopen_at(NL_FEATURE_MACHINES);
    struct host successor = copy_on_other_hardware();
    lose();
    ADMITTED(&successor);
    fx.rules = NL_STATE_RULES;
    WAITS(&original);
    fx_expect(answer_probe(&successor), NL_OUTCOME_NOTHING);
    lose();
    fx.time_ms += MINUTE_MS;
    ADMITTED(&original);
}

static void a_perfect_copy_does_not_lock_out_the_original(void **unused) {
    (void)unused;
    struct host copy = perfect_copy();
    disconnect();
    ADMITTED(&copy);
    WAITS(&original);
    fx_expect(answer_probe(&copy), NL_OUTCOME_NOTHING);
    lose();
    fx.time_ms += MINUTE_MS;
    ADMITTED(&original);
    assert_true(agent()->machines->just_changed);
}

static void a_boot_counts_once_however_often_the_holder_reboots(void **unused) {
    (void)unused;
    struct host successor = copy_on_other_hardware();
    lose();
    for (int i = 0; i < 2 * NL_BOOTS_MAX; i++) {
        reboot(&successor);
        ADMITTED(&successor);
        lose();
    }
    uint64_t arrival = agent()->boot_arrival;
    assert_int_equal(agent()->machines->n_boots, NL_BOOTS_MAX);
    ADMITTED(&original);
    assert_int_equal(agent()->boot_arrival, arrival);
}

static void a_new_network_card_is_no_change_of_machine(void **unused) {
    (void)unused;
    original.interfaces[0] = 1;
    original.machine.interfaces.len = NL_MACHINE_VALUE_SIZE;
    ADMITTED(&original);
    fx_submit(&fx, "t1", "a1", "true", 0);
    disconnect();
    reboot(&original);
    original.interfaces[0] = 2;
    ADMITTED(&original);
    assert_false(agent()->machines->just_changed);
    // A clone that has kept the UUID looks the same.
    assert_string_equal(nl_state_task(fx.state, "t1")->reason, NL_REASON_MAYBE_COPIED);
}

static void a_renamed_and_migrated_host_connects_after_a_delay(void **unused) {
    (void)unused;
    original.machine.machine_id = 7;
    ADMITTED(&original);
    struct host moved = copy_on_other_hardware(), rival = copy_on_other_hardware();
    moved.machine.hostname = "shop-1";
    rival.machine.hostname = "shop-2";
    lose();
    fx.time_ms += DAY_MS;
    assert_int_equal(attempt(&moved).value, NL_WAIT_RENAMED);
    fx.time_ms += NL_MACHINES_WAIT_MS;
    WAITS(&rival);
    WAITS(&moved);  // at least one of the two is a clone
    fx.time_ms += NL_MACHINES_WAIT_MS;
    ADMITTED(&moved);
}

static void join_compares_with_the_last_connection(void **unused) {
    (void)unused;
    original.machine.machine_id = 7;
    ADMITTED(&original);
    struct host backup = copy_on_other_hardware();
    original.machine.hostname = "shop-1";
    ADMITTED(&original);
    struct host moved = copy_on_other_hardware();
    moved.machine.copied = true;  // the note in its configuration file has the first host name
    disconnect();
    assert_int_equal(call(&moved, NL_MACHINE_CHECK), NL_MACHINE_SAME);
    assert_int_equal(call(&backup, NL_MACHINE_CHECK), NL_MACHINE_SAME);
    moved.machine.machine_id++;
    assert_int_equal(call(&moved, NL_MACHINE_CHECK), NL_MACHINE_COPY);
    lose();
    ADMITTED(&backup);
}

static void a_host_can_move_to_where_a_copy_ran(void **unused) {
    (void)unused;
    struct host trial = copy_on_other_hardware();
    expose(&trial);
    ADMITTED(&original);
    struct host moved = perfect_copy();
    moved.machine.firmware = trial.machine.firmware;
    lose();
    ADMITTED(&moved);
}

static void a_migration_after_the_backup_survives_a_restore(void **unused) {
    (void)unused;
    struct host second = copy_on_other_hardware();
    size_t len = 0;
    lose();
    ADMITTED(&second);
    uint8_t *backup = fx_snapshot(fx.state, &len);
    struct host third = second;
    reboot(&third);
    third.machine.firmware = ++counter;
    lose();
    ADMITTED(&third);
    assert_int_equal(nl_state_restore(fx.state, backup, len), NL_OK);
    free(backup);
    lose();
    ADMITTED(&third);
    assert_int_equal(attempt(&original).value, NL_WAIT_REPLACED);
    assert_int_equal(attempt(&second).value, NL_WAIT_REPLACED);
}

static void a_copy_of_the_memory_at_another_address_is_refused(void **unused) {
    (void)unused;
    struct host copy = original;
    copy.address = "10.0.0.2:1";
    expose(&copy);
    disconnect();
    REFUSED(&copy);
    restart(&copy);
    REFUSED(&copy);
    ADMITTED(&original);
}

static void a_copy_of_the_memory_at_the_same_address_loses_at_once(void **unused) {
    (void)unused;
    struct host copy = original;
    ADMITTED(&copy);
    original.machine.evicted = true;
    ADMITTED(&original);
    copy.machine.evicted = true;
    expose(&copy);
}

static void a_copy_can_not_act_for_the_original(void **unused) {
    (void)unused;
    struct host copy = copy_on_other_hardware(), renamed = perfect_copy();
    renamed.machine.hostname = "db-9";
    for (enum nl_machine_call purpose = NL_MACHINE_CHECK; purpose <= NL_MACHINE_LEAVE; purpose++) {
        assert_int_equal(call(&original, purpose), NL_MACHINE_SAME);
        assert_int_equal(call(&copy, purpose), NL_MACHINE_COPY);
        assert_int_equal(call(&renamed, purpose), NL_MACHINE_COPY);
    }
    disconnect();
    assert_int_equal(call(&copy, NL_MACHINE_CHECK), NL_MACHINE_SAME);  // it may be a restored host
    assert_int_equal(call(&copy, NL_MACHINE_LEAVE), NL_MACHINE_COPY);
    assert_int_equal(call(&copy, NL_MACHINE_RENEW), NL_MACHINE_WAITS);
    copy.machine.copied = true;
    assert_int_equal(call(&copy, NL_MACHINE_CHECK), NL_MACHINE_COPY);
}

static void a_renamed_copy_never_takes_over(void **unused) {
    (void)unused;
    struct host copy = copy_on_other_hardware();
    copy.machine.hostname = "db-9";
    copy.machine.copied = true;
    lose();
    fx.time_ms += DAY_MS;
    WAITS(&copy);
    for (enum nl_machine_call purpose = NL_MACHINE_CHECK; purpose <= NL_MACHINE_LEAVE; purpose++) {
        assert_int_equal(call(&copy, purpose), NL_MACHINE_COPY);
    }
    assert_null(agent()->machines->replaced);
    fx_expect(accept_machine(0), NL_OUTCOME_OK);
    assert_int_equal(call(&copy, NL_MACHINE_CHECK), NL_MACHINE_SAME);
    ADMITTED(&copy);
    assert_true(agent()->machines->just_changed);
    assert_string_equal(agent()->machines->replaced->machine->hostname, "web-1");
    assert_int_equal(call(&copy, NL_MACHINE_LEAVE), NL_MACHINE_SAME);
    ADMITTED(&copy);
    assert_false(agent()->machines->just_changed);
}

// Turns the original into a container that shows no hardware, and returns its renamed clone.
static struct host clone_container(void) {
    original.machine.firmware = 0;
    original.machine.machine_id = 7;
    original.machine.own_names = true;
    ADMITTED(&original);
    struct host clone = perfect_copy();
    clone.machine.hostname = "web-2";
    clone.machine.machine_id = 8;
    return clone;
}

static void a_cloned_container_needs_an_administrator(void **unused) {
    (void)unused;
    struct host clone = clone_container();
    lose();
    fx.time_ms += DAY_MS;
    WAITS(&clone);
    reboot(&clone);
    assert_int_equal(attempt(&clone).value, NL_WAIT_FOR_ACCEPT);
    for (enum nl_machine_call purpose = NL_MACHINE_CHECK; purpose <= NL_MACHINE_LEAVE; purpose++) {
        assert_int_equal(call(&clone, purpose), NL_MACHINE_COPY);
    }
    fx_expect(accept_machine(0), NL_OUTCOME_OK);
    reboot(&original);
    REFUSED(&original);
    ADMITTED(&clone);
}

static void a_container_keeps_its_name_unless_both_names_change(void **unused) {
    (void)unused;
    (void)clone_container();
    const struct {
        char *hostname;
        uint64_t machine_id, firmware;
        bool own_names, reboots;
    } steps[] = {
        {"renamed", 7, 0, true, true},
        {"renamed", 8, 0, true, true},
        {"same-boot", 9, 0, true, false},
        {"0123456789ab", 10, 0, false, true},  // Docker, or an agent of version 0.4.0
        {"ba9876543210", 11, 0, false, true},
        {"with-uuid", 12, 1, true, true},
        {"same-uuid", 13, 1, true, true},
    };
    for (size_t i = 0; i < sizeof steps / sizeof *steps; i++) {
        disconnect();
        restart(&original);
        original.machine.boot += steps[i].reboots ? 1000 : 0;
        original.machine.hostname = steps[i].hostname;
        original.machine.machine_id = steps[i].machine_id;
        original.machine.firmware = steps[i].firmware;
        original.machine.own_names = steps[i].own_names;
        ADMITTED(&original);
        assert_false(agent()->machines->just_changed);
    }
}

static void feature_version_18_admits_a_cloned_container(void **unused) {
    (void)unused;
    reopen_at(NL_FEATURE_IDENTITY);
    struct host clone = clone_container();
    disconnect();
    ADMITTED(&clone);
    assert_false(agent()->machines->holder->machine->own_names);
}

static void a_fresh_container_takes_over(void **unused) {
    (void)unused;
    struct host fresh = perfect_copy();
    fresh.machine.hostname = "c2";
    fresh.machine.storage++;
    fresh.epoch = fresh.machine.saved_epoch = 0;
    lose();
    ADMITTED(&fresh);
    assert_true(agent()->machines->just_changed);
}

static void a_copy_can_not_act_for_an_unidentified_agent(void **unused) {
    (void)unused;
    struct host copy = copy_on_other_hardware();
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "a1", .hostname = "web-1"}),
              NL_OUTCOME_OK);
    assert_int_equal(call(&copy, NL_MACHINE_LEAVE), NL_MACHINE_WAITS);
    copy.machine.hostname = "db-9";
    assert_int_equal(call(&copy, NL_MACHINE_CHECK), NL_MACHINE_COPY);
    assert_int_equal(call(&copy, NL_MACHINE_LEAVE), NL_MACHINE_COPY);
    WAITS(&copy);
    original.machine.running = true;
    assert_int_equal(call(&original, NL_MACHINE_LEAVE), NL_MACHINE_SAME);
}

// ---- administrators and older versions ---------------------------------------

static void an_administrator_chooses_the_machine(void **unused) {
    (void)unused;
    struct host copy = copy_on_other_hardware(), second = perfect_copy();
    fx_expect(accept_machine(0), NL_OUTCOME_NO_TASK);
    expose(&copy);
    expose(&second);
    fx_expect(accept_machine(0), NL_OUTCOME_CONFLICT);
    fx_expect(accept_machine(2), NL_OUTCOME_OK);
    fx_expect(accept_machine(2), NL_OUTCOME_EXISTED);
    assert_int_equal(agent()->connection, NL_AGENT_DISCONNECTED);
    REFUSED(&original);
    copy.read_only = true;  // it can't delete its mark
    reboot(&copy);
    ADMITTED(&copy);
    restart(&copy);
    ADMITTED(&copy);
    REFUSED(&second);
    fx_expect(accept_machine(1), NL_OUTCOME_OK);
    REFUSED(&copy);
    ADMITTED(&original);
}

static void an_administrator_chooses_a_copy_of_the_memory(void **unused) {
    (void)unused;
    struct host copy = original;
    copy.address = "10.0.0.2:1";
    expose(&copy);
    fx_expect(accept_machine(0), NL_OUTCOME_LOCKED);
    assert_int_equal(agent()->connection, NL_AGENT_CONNECTED);
    fx_expect(accept_machine(2), NL_OUTCOME_OK);
    original.machine.evicted = true;
    REFUSED(&original);
    ADMITTED(&copy);
    REFUSED(&original);
}

static void a_chosen_machine_that_never_connects_blocks_no_other(void **unused) {
    (void)unused;
    struct host chosen = copy_on_other_hardware(), restored = copy_on_other_hardware();
    lose();
    chosen.machine.hostname = "db-9";
    WAITS(&chosen);
    fx_expect(accept_machine(0), NL_OUTCOME_OK);
    restored.machine.hostname = "db-9";
    WAITS(&restored);
    fx.time_ms += NL_MACHINES_WAIT_MS;
    ADMITTED(&restored);
}

static void an_agent_that_reports_no_machine_is_admitted(void **unused) {
    (void)unused;
    struct host copy = copy_on_other_hardware();
    expose(&copy);
    fx_expect(fx_register(&fx, (struct fx_hello){.agent = "a1"}), NL_OUTCOME_OK);
    REFUSED(&copy);
    reboot(&original);
    ADMITTED(&original);
}

static struct nl_outcome register_unidentified(const char *supervisor, const char *hostname,
                                               const char *address) {
    return fx_register(
        &fx, (struct fx_hello){
                 .agent = "a1", .boot_id = supervisor, .hostname = hostname, .address = address});
}

static void an_older_copy_does_not_displace_the_holder_but_a_rollback_does(void **unused) {
    (void)unused;
    original.supervisor = "first";
    ADMITTED(&original);
    fx_expect(register_unidentified("second", "db-9", "10.0.0.1:2"), NL_OUTCOME_LOCKED);
    fx_expect(register_unidentified("second", "web-1", "10.0.0.2:2"), NL_OUTCOME_LOCKED);
    assert_int_equal(agent()->epoch, original.epoch);
    fx_expect(register_unidentified("first", "db-9", "10.0.0.2:2"), NL_OUTCOME_OK);
    ADMITTED(&original);
    fx_expect(register_unidentified("second", "web-1", "10.0.0.1:2"), NL_OUTCOME_OK);
    ADMITTED(&original);
    disconnect();
    fx_expect(register_unidentified("second", "db-9", "10.0.0.2:2"), NL_OUTCOME_OK);
}

static void a_deleted_agent_forgets_its_machines(void **unused) {
    (void)unused;
    Nodelink__V1__AgentDelete m = NODELINK__V1__AGENT_DELETE__INIT;
    struct host other = copy_on_other_hardware();
    m.agent_id = "a1";
    m.connected = true;
    fx_expect(fx_do(&fx, AGENT_DELETE, &m), NL_OUTCOME_OK);
    fx_token(&fx, "a1", 1);
    ADMITTED(&other);
    WAITS(&original);
}

static void an_oversized_description_is_invalid(void **unused) {
    (void)unused;
    original.machine.interfaces.len = NL_MACHINE_VALUE_SIZE - 1;
    fx_expect(attempt(&original), NL_OUTCOME_INVALID);
}

static void feature_version_16_ignores_machines(void **unused) {
    (void)unused;
    struct host copy = copy_on_other_hardware();
    fx_close(&fx);
    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_PLANS;
    fx_node_up(&fx, 1, 1);
    fx_token(&fx, "a1", 1);
    ADMITTED(&original);
    ADMITTED(&copy);
    assert_null(agent()->machines);
    fx_expect(accept_machine(0), NL_OUTCOME_INVALID);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        TEST(the_original_never_waits),
        TEST(a_read_only_disk_causes_no_wait),
        TEST(after_a_power_cut_it_waits_only_for_the_dead_stream),
        TEST(a_reboot_under_a_new_host_name_keeps_the_tasks),
        TEST(a_late_hello_changes_nothing),
        TEST(a_migrated_or_reverted_host_returns_once_it_is_lost),
        TEST(the_wait_ends_without_a_grace_period_too),
        TEST(a_volume_can_move_back_and_forth),
        TEST(a_container_can_return_to_an_earlier_kernel),
        TEST(one_common_interface_is_the_same_hardware),
        TEST(lost_state_or_a_new_token_causes_no_wait),
        TEST(a_host_is_ahead_of_a_restored_cluster),
        TEST(a_copy_stays_a_copy),
        TEST(many_copies_are_bounded_and_stay_refused),
        TEST(a_copy_does_not_win_during_a_short_absence),
        TEST(feature_version_17_gives_the_name_back_at_once),
        TEST(an_earlier_holder_waits_for_its_successor),
        TEST(a_forgotten_machine_waits_out_a_slow_reboot),
        TEST(the_previous_holder_of_feature_version_17_is_no_copy),
        TEST(a_perfect_copy_does_not_lock_out_the_original),
        TEST(a_boot_counts_once_however_often_the_holder_reboots),
        TEST(a_new_network_card_is_no_change_of_machine),
        TEST(a_renamed_and_migrated_host_connects_after_a_delay),
        TEST(join_compares_with_the_last_connection),
        TEST(a_host_can_move_to_where_a_copy_ran),
        TEST(a_migration_after_the_backup_survives_a_restore),
        TEST(a_chosen_machine_that_never_connects_blocks_no_other),
        TEST(a_copy_of_the_memory_at_another_address_is_refused),
        TEST(a_copy_of_the_memory_at_the_same_address_loses_at_once),
        TEST(a_copy_can_not_act_for_the_original),
        TEST(a_renamed_copy_never_takes_over),
        TEST(a_cloned_container_needs_an_administrator),
        TEST(a_container_keeps_its_name_unless_both_names_change),
        TEST(feature_version_18_admits_a_cloned_container),
        TEST(a_fresh_container_takes_over),
        TEST(a_copy_can_not_act_for_an_unidentified_agent),
        TEST(an_administrator_chooses_the_machine),
        TEST(an_administrator_chooses_a_copy_of_the_memory),
        TEST(an_agent_that_reports_no_machine_is_admitted),
        TEST(an_older_copy_does_not_displace_the_holder_but_a_rollback_does),
        TEST(a_deleted_agent_forgets_its_machines),
        TEST(an_oversized_description_is_invalid),
        TEST(feature_version_16_ignores_machines),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
