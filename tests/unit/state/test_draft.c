// Tests the state machine features that `nodelink apply` needs: trying changes on a copy of the
// state (nl_draft), and replacing a schedule without losing its pause or its hold.
#include <stdio.h>
#include <string.h>

#include "cluster/state/draft.h"
#include "common/proto/revision.h"
#include "tests/unit/state/fixture.h"

#define PAUSE(name) NODELINK__V1__SCHEDULE_SET__PAUSE__##name

enum { GROUPS = 50 };  // more groups than nl_draft_copy copies in one call

static struct nl_outcome try_group(struct nl_draft *draft, const struct fx *fx, const char *name,
                                   const char *selection) {
    Nodelink__V1__GroupSet group = NODELINK__V1__GROUP_SET__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    struct nl_outcome outcome = {0};
    group.name = (char *)(uintptr_t)name;
    group.selection = (char *)(uintptr_t)selection;
    command.body_case = NODELINK__V1__COMMAND__BODY_GROUP_SET;
    command.group_set = &group;
    assert_int_equal(nl_draft_apply(draft, fx->state, &command, &outcome), 0);
    return outcome;
}

static void test_a_draft_has_its_own_records_and_the_current_agents(void **state) {
    struct fx fx;
    char name[16];
    uint8_t before[NL_STATE_HASH_LEN], after[NL_STATE_HASH_LEN];
    (void)state;
    fx_open(&fx, NULL);
    fx_user(&fx, "ann", "viewer", 7);
    for (int i = 0; i < GROUPS; i++) {
        Nodelink__V1__GroupSet group = NODELINK__V1__GROUP_SET__INIT;
        snprintf(name, sizeof name, "g%d", i);
        group.name = group.selection = name;
        fx_expect(fx_do(&fx, GROUP_SET, &group), NL_OUTCOME_OK);
    }
    struct nl_draft *draft = nl_draft_new(fx.state);
    while (nl_draft_copy(draft, fx.state) == 1) {
        fx_noop(&fx);
    }
    fx_agent(&fx, "late");
    nl_state_hash(fx.state, before);
    for (int i = 0; i < GROUPS; i++) {
        snprintf(name, sizeof name, "g%d", i);
        // Removing the group succeeds only if it was copied to the draft.
        fx_expect(try_group(draft, &fx, name, ""), NL_OUTCOME_OK);
    }
    fx_expect(try_group(draft, &fx, "new", "late"), NL_OUTCOME_OK);
    const struct nl_state *copy = nl_draft_state(draft, fx.state);
    assert_string_equal(nl_state_group_next(copy, NULL)->name, "new");
    assert_int_equal(nl_state_access(copy, NL_ACCESS_USER, "ann")->user_id, 7);
    assert_non_null(nl_state_agent(copy, "late"));
    nl_draft_free(draft);
    nl_state_hash(fx.state, after);
    assert_memory_equal(before, after, sizeof before);
    assert_null(nl_state_group(fx.state, "new"));
    fx_check(fx.state);
    fx_close(&fx);
}

static void test_a_borrowing_draft_leaves_the_original_unchanged(void **state) {
    struct fx fx;
    Nodelink__V1__GroupSet group = NODELINK__V1__GROUP_SET__INIT;
    (void)state;
    fx_open(&fx, NULL);
    group.name = group.selection = (char *)"replaced";
    fx_expect(fx_do(&fx, GROUP_SET, &group), NL_OUTCOME_OK);
    group.name = (char *)"removed";
    fx_expect(fx_do(&fx, GROUP_SET, &group), NL_OUTCOME_OK);
    struct nl_draft *draft = nl_draft_borrow(fx.state);
    fx_expect(try_group(draft, &fx, "replaced", "first"), NL_OUTCOME_OK);
    fx_expect(try_group(draft, &fx, "replaced", "second"), NL_OUTCOME_OK);
    fx_expect(try_group(draft, &fx, "removed", ""), NL_OUTCOME_OK);
    fx_expect(try_group(draft, &fx, "added", "third"), NL_OUTCOME_OK);
    const struct nl_state *copy = nl_draft_state(draft, fx.state);
    assert_string_equal(nl_state_group(copy, "replaced")->selection, "second");
    assert_null(nl_state_group(copy, "removed"));
    nl_draft_free(draft);
    assert_string_equal(nl_state_group(fx.state, "replaced")->selection, "replaced");
    assert_non_null(nl_state_group(fx.state, "removed"));
    assert_null(nl_state_group(fx.state, "added"));
    fx_check(fx.state);
    fx_close(&fx);
}

// Creates or replaces the schedule, and returns its state: "running", "paused" or "held".
static const char *set(struct fx *fx, uint64_t every_ms, Nodelink__V1__ScheduleSet__Pause pause) {
    Nodelink__V1__TaskSpec spec = NODELINK__V1__TASK_SPEC__INIT;
    Nodelink__V1__RunPlan plan = NODELINK__V1__RUN_PLAN__INIT;
    Nodelink__V1__Schedule schedule = NODELINK__V1__SCHEDULE__INIT;
    Nodelink__V1__ScheduleSet m = NODELINK__V1__SCHEDULE_SET__INIT;
    spec.cmd = schedule.name = schedule.selection = (char *)"s";
    plan.spec = &spec;
    schedule.plan = &plan;
    schedule.every_ms = m.next_ms = every_ms;
    m.schedule = &schedule;
    m.pause = pause;
    fx_expect(fx_do(fx, SCHEDULE_SET, &m), NL_OUTCOME_OK);
    const Nodelink__V1__ScheduleRecord *record = nl_state_schedule(fx->state, "s");
    return !record->paused ? "running" : record->held ? "held" : "paused";
}

static void test_setting_a_schedule_can_keep_or_change_its_pause(void **state) {
    struct fx fx;
    (void)state;
    fx_open(&fx, NULL);
    // In this feature version, replacing a schedule can end its hold.
    fx.rules = NL_STATE_RULES_SAFE;
    assert_string_equal(set(&fx, 1000, PAUSE(PAUSE)), "paused");
    assert_string_equal(set(&fx, 2000, PAUSE(KEEP)), "paused");
    assert_string_equal(set(&fx, 2000, PAUSE(IF_UNCHANGED)), "paused");
    assert_string_equal(set(&fx, 2000, PAUSE(RESUME)), "running");
    assert_string_equal(set(&fx, 3000, PAUSE(KEEP)), "running");
    assert_int_equal(nl_state_hold(fx.state), 0);
    assert_string_equal(set(&fx, 4000, PAUSE(KEEP)), "held");
    assert_string_equal(set(&fx, 5000, PAUSE(PAUSE)), "paused");
    assert_string_equal(set(&fx, 6000, PAUSE(IF_UNCHANGED)), "running");
    fx_close(&fx);

    fx_open(&fx, NULL);
    fx.rules = NL_STATE_RULES_RUN_IDS;  // nodes of this feature version ignore the `pause` field
    assert_string_equal(set(&fx, 1000, PAUSE(PAUSE)), "running");
    fx_close(&fx);
}

static void test_a_definition_decides_only_what_follows_a_hold(void **state) {
    Nodelink__V1__HoldRelease release = NODELINK__V1__HOLD_RELEASE__INIT;
    (void)state;
    for (int last = PAUSE(IF_UNCHANGED); last <= PAUSE(RESUME); last++) {
        struct fx fx;
        fx_open(&fx, NULL);
        assert_string_equal(set(&fx, 1000, PAUSE(KEEP)), "running");
        assert_int_equal(nl_state_hold(fx.state), 0);
        assert_string_equal(set(&fx, 2000, PAUSE(PAUSE)), "held");
        assert_string_equal(set(&fx, 3000, (Nodelink__V1__ScheduleSet__Pause)last), "held");
        fx_expect(fx_do(&fx, HOLD_RELEASE, &release), NL_OUTCOME_OK);
        assert_string_equal(set(&fx, 3000, PAUSE(KEEP)),
                            last == PAUSE(RESUME) ? "running" : "paused");
        fx_check(fx.state);
        fx_close(&fx);
    }
}

static struct nl_outcome set_group_if(struct fx *fx, char *selection, char *revision) {
    Nodelink__V1__GroupSet group = NODELINK__V1__GROUP_SET__INIT;
    Nodelink__V1__Command command = NODELINK__V1__COMMAND__INIT;
    group.name = "g";
    group.selection = selection;
    command.body_case = NODELINK__V1__COMMAND__BODY_GROUP_SET;
    command.group_set = &group;
    command.if_revision = revision;
    return fx_apply(fx, &command);
}

static void test_a_command_applies_only_to_its_revision(void **state) {
    char revision[NL_REVISION_SIZE];
    struct fx fx;
    (void)state;
    fx_open(&fx, NULL);
    fx_expect(set_group_if(&fx, "a", "none"), NL_OUTCOME_OK);
    fx_expect(set_group_if(&fx, "b", "none"), NL_OUTCOME_STALE);
    nl_revision(&nl_state_group(fx.state, "g")->base, revision);
    // Revisions are stored in Raft logs, so the way they are computed must never change.
    assert_string_equal(revision, "65acf7ba331f4693");
    fx_expect(set_group_if(&fx, "c", revision), NL_OUTCOME_OK);
    fx_expect(set_group_if(&fx, "d", revision), NL_OUTCOME_STALE);
    assert_string_equal(nl_state_group(fx.state, "g")->selection, "c");
    fx_close(&fx);
}

static void test_a_batch_applies_completely_or_not_at_all(void **state) {
    Nodelink__V1__GroupSet group = NODELINK__V1__GROUP_SET__INIT;
    Nodelink__V1__AccessRemove removal = NODELINK__V1__ACCESS_REMOVE__INIT;
    Nodelink__V1__ConfigStep first = NODELINK__V1__CONFIG_STEP__INIT, second = first;
    Nodelink__V1__ConfigBatch batch = NODELINK__V1__CONFIG_BATCH__INIT;
    struct fx fx;
    (void)state;
    group.name = group.selection = "g";
    removal.user = "ann";
    first.body_case = NODELINK__V1__CONFIG_STEP__BODY_GROUP_SET;
    first.group_set = &group;
    second.body_case = NODELINK__V1__CONFIG_STEP__BODY_ACCESS_REMOVE;
    second.access_remove = &removal;
    batch.steps = (Nodelink__V1__ConfigStep *[]){&first, &second};
    batch.n_steps = 2;
    fx_open(&fx, NULL);
    fx_expect(fx_do(&fx, CONFIG_BATCH, &batch), NL_OUTCOME_CONFLICT);
    assert_null(nl_state_group(fx.state, "g"));
    fx_user(&fx, "ann", "viewer", 7);
    fx_expect(fx_do(&fx, CONFIG_BATCH, &batch), NL_OUTCOME_OK);
    assert_non_null(nl_state_group(fx.state, "g"));
    assert_null(nl_state_access(fx.state, NL_ACCESS_USER, "ann"));
    fx_close(&fx);
}

static void test_steps_have_the_field_numbers_of_commands(void **state) {
    const ProtobufCMessageDescriptor *step = &nodelink__v1__config_step__descriptor;
    (void)state;
    for (const ProtobufCFieldDescriptor *f = step->fields; f < step->fields + step->n_fields; f++) {
        if (f->type == PROTOBUF_C_TYPE_MESSAGE) {
            assert_ptr_equal(f->descriptor, protobuf_c_message_descriptor_get_field(
                                                &nodelink__v1__command__descriptor, f->id)
                                                ->descriptor);
        }
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_draft_has_its_own_records_and_the_current_agents),
        cmocka_unit_test(test_a_borrowing_draft_leaves_the_original_unchanged),
        cmocka_unit_test(test_a_definition_decides_only_what_follows_a_hold),
        cmocka_unit_test(test_a_command_applies_only_to_its_revision),
        cmocka_unit_test(test_a_batch_applies_completely_or_not_at_all),
        cmocka_unit_test(test_steps_have_the_field_numbers_of_commands),
        cmocka_unit_test(test_setting_a_schedule_can_keep_or_change_its_pause),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
