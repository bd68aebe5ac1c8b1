// Changes an agent's machines: on a registration, and by AgentMachine.

#include <string.h>

#include "cluster/state/boots.h"
#include "cluster/state/internal.h"
#include "cluster/state/machines.h"
#include "cluster/state/machines_v17.h"
#include "common/base/crypto.h"
#include "common/proto/machine.h"

#define VERB(name) NODELINK__V1__AGENT_MACHINE__VERB__##name

typedef Nodelink__V1__AgentMachines Machines;
typedef Nodelink__V1__AgentRegister Register;
typedef Nodelink__V1__Machine Machine;
typedef Nodelink__V1__MachineRecord Record;

// ---- drafts ----------------------------------------------------------------

// An editable version of an agent's machines. It borrows from the stored one and from the command.
struct draft {
    Machines machines;
    Record *others[NL_MACHINES_OTHERS_MAX], *earlier[NL_MACHINES_EARLIER_MAX];
    uint8_t host_keys[NL_MACHINES_HOST_KEYS_MAX * NL_MACHINE_VALUE_SIZE];
    Record edited[NL_MACHINES_OTHERS_MAX], added, former, replaced;
    Machine reported;
};

static void begin_draft(struct draft *d, const struct nl_agent *agent) {
    nodelink__v1__agent_machines__init(&d->machines);
    if (agent->machines != NULL) {
        d->machines = *agent->machines;
    }
    for (size_t i = 0; i < d->machines.n_others; i++) {
        d->edited[i] = *d->machines.others[i];
        d->others[i] = &d->edited[i];
    }
    d->machines.others = d->others;
}

int nl_machines_store(struct nl_state *state, struct nl_agent *agent, const Machines *machines) {
    Machines *copy = nl_message_compact(&machines->base);
    if (copy == NULL) {
        return NL_ENOMEM;
    }
    nl_release(state, agent->machines);
    agent->machines = copy;
    return NL_OK;
}

static int commit_draft(struct nl_apply *a, uint32_t slot, const struct draft *d) {
    struct nl_agent_rec *rec;
    int rv = nl_agent_edit(a->state, slot, &rec);
    rv = rv == NL_OK ? nl_machines_store(a->state, &rec->agent, &d->machines) : rv;
    if (rv == NL_OK) {
        nl_agent_commit(a, rec, rec->agent.connection);
    }
    return rv;
}

static void remove_other(struct draft *d, uint32_t number) {
    size_t kept = 0;
    for (size_t i = 0; i < d->machines.n_others; i++) {
        if (d->others[i]->number != number) {
            d->others[kept++] = d->others[i];
        }
    }
    d->machines.n_others = kept;
}

// A full list drops the machine that was seen least recently. A copy still has its own mark.
static void push_other(struct draft *d, Record *record) {
    if (d->machines.n_others < NL_MACHINES_OTHERS_MAX) {
        d->machines.n_others++;
    }
    for (size_t i = d->machines.n_others - 1; i > 0; i--) {
        d->others[i] = d->others[i - 1];
    }
    d->others[0] = record;
}

// Fills d->added. `known` is the machine's earlier record, or NULL.
static void record_attempt(struct draft *d, const struct nl_state *state, const Machine *machine,
                           char *address, const Record *known) {
    d->reported = *machine;
    d->reported.base.n_unknown_fields = 0;
    d->reported.base.unknown_fields = NULL;
    if (!nl_state_has(state, NL_FEATURE_IDENTITY)) {
        // Nodes of version 0.3.0 do not know these fields.
        d->reported.machine_id = 0;
        d->reported.other_name = false;
    }
    if (!nl_state_has(state, NL_FEATURE_OWN_NAMES)) {
        // The field counts only if both machines have it, so this also keeps the older verdicts.
        d->reported.own_names = false;
    }
    nodelink__v1__machine_record__init(&d->added);
    d->added.machine = &d->reported;
    d->added.address = address;
    d->added.number = known != NULL ? known->number : ++d->machines.last_number;
    d->added.seen_ms = state->clock_ms;
}

// ---- registrations ---------------------------------------------------------

// An undecided machine becomes a copy only if one link process was alive before and after its
// attempt. The attempt is therefore forgotten when another process registers.
static void drop_settled_others(struct draft *d, const struct nl_state *state,
                                const Machine *machine, bool same_process) {
    size_t kept = 0;
    for (size_t i = 0; i < d->machines.n_others; i++) {
        Record *other = d->others[i];
        bool own = machine != NULL && nl_machine_sent(machine, other->machine);
        bool keeps = other->copy || same_process;
        if (other->earlier_holder) {
            keeps = state->clock_ms < other->seen_ms + NL_MACHINES_WAIT_MS;
        }
        if (keeps && !own) {
            d->others[kept++] = other;
        }
    }
    d->machines.n_others = kept;
}

static void remember_former(struct draft *d, const struct nl_state *state,
                            const struct nl_agent *agent, const Machine *machine) {
    if (nl_machines_v17_replaces_former(state, agent->machines, machine)) {
        d->former = *d->machines.holder;
        d->former.seen_ms = state->clock_ms;
        d->machines.former = &d->former;
        d->machines.former_epoch = agent->epoch;
    }
}

// Adds the holder to the earlier holders if it is `replaced`, and removes `machine` from them.
static void remember_holder(struct draft *d, const struct nl_agent *agent, const Machine *machine,
                            bool replaced) {
    Machines *machines = &d->machines;
    size_t n = 0;
    if (replaced && !nl_machine_same_place(machines->holder->machine, machine)) {
        d->former = *machines->holder;
        d->former.epoch = agent->epoch;
        d->earlier[n++] = &d->former;
    }
    for (size_t i = 0; i < machines->n_earlier && n < NL_MACHINES_EARLIER_MAX; i++) {
        if (!nl_machine_same_place(machines->earlier[i]->machine, machine)) {
            d->earlier[n++] = machines->earlier[i];
        }
    }
    machines->earlier = d->earlier;
    machines->n_earlier = n;
    if (machines->former != NULL && nl_machine_same_place(machines->former->machine, machine)) {
        machines->former = NULL;
    }
}

// Adds the holder's host name when it is about to change, so most agents store none.
static void remember_host(struct draft *d, const Machine *machine) {
    const Machine *holder = d->machines.holder->machine;
    const ProtobufCBinaryData old = d->machines.host_keys;
    uint64_t key = nl_identity_host_key(holder->hostname, holder->machine_id);
    if (key == nl_identity_host_key(machine->hostname, machine->machine_id)) {
        return;
    }
    size_t len = NL_MACHINE_VALUE_SIZE;
    nl_machine_put_value(d->host_keys, key);
    for (size_t at = 0; at < old.len && len < sizeof d->host_keys; at += NL_MACHINE_VALUE_SIZE) {
        if (nl_machine_get_value(old.data + at) != key) {
            memcpy(d->host_keys + len, old.data + at, NL_MACHINE_VALUE_SIZE);
            len += NL_MACHINE_VALUE_SIZE;
        }
    }
    d->machines.host_keys = (ProtobufCBinaryData){len, d->host_keys};
}

// A host that keeps its state directory in memory has a new one after each boot.
static bool is_same_host(const struct nl_state *state, const Machine *holder,
                         const Machine *machine) {
    bool has_firmware = holder->firmware != 0 && machine->firmware != 0;
    bool same_hardware = nl_state_has(state, NL_FEATURE_IDENTITY)
                             ? nl_machine_same_hardware(holder, machine)
                             : nl_machine_identical_hardware(holder, machine);
    return holder->storage != machine->storage && same_hardware &&
           strcmp(holder->hostname, machine->hostname) == 0 &&
           (machine->saved_epoch == 0 || has_firmware);
}

static void note_change(struct draft *d, const struct nl_state *state, const Machine *machine,
                        enum nl_machine_verdict verdict) {
    const Record *previous = d->machines.awaited ? d->machines.replaced : d->machines.holder;
    d->machines.just_changed = verdict == NL_MACHINE_RETURNS ||
                               (verdict == NL_MACHINE_SUCCESSOR &&
                                !is_same_host(state, d->machines.holder->machine, machine));
    if (d->machines.just_changed && previous != NULL) {
        d->replaced = *previous;
        d->replaced.seen_ms = state->clock_ms;
        d->machines.replaced = &d->replaced;
    }
}

static int admit_unidentified(struct nl_state *state, struct nl_agent *agent) {
    struct draft d;
    if (agent->machines == NULL) {
        return NL_OK;
    }
    begin_draft(&d, agent);
    drop_settled_others(&d, state, NULL, false);
    d.machines.unidentified = true;
    d.machines.awaited = d.machines.just_changed = false;
    d.machines.former = NULL;
    return nl_machines_store(state, agent, &d.machines);
}

// Returns the record whose number the machine keeps, or NULL.
static const Record *find_number(const struct nl_state *state, const Machines *machines,
                                 const Machine *machine, enum nl_machine_verdict verdict) {
    const Record *known = nl_identity_find_refused(machines, machine);
    if (!nl_state_has(state, NL_FEATURE_IDENTITY) || verdict == NL_MACHINE_COPY) {
        return known;
    }
    const Record *earlier = nl_identity_find_earlier(machines, machine);
    if (earlier != NULL) {
        return earlier;
    }
    return known != NULL && !known->copy ? known : NULL;
}

int nl_machines_admit(struct nl_state *state, struct nl_agent *agent, const Register *m,
                      struct nl_identity_verdict judged) {
    if (m->machine == NULL || !nl_state_has(state, NL_FEATURE_MACHINES)) {
        return admit_unidentified(state, agent);
    }
    const enum nl_machine_verdict verdict = judged.verdict;
    struct draft d;
    begin_draft(&d, agent);
    const Record *holder = d.machines.holder;
    const Record *known = nl_identity_find_refused(agent->machines, m->machine);
    bool keeps_number =
        verdict == NL_MACHINE_SAME || (verdict == NL_MACHINE_RETURNS && d.machines.awaited);
    record_attempt(
        &d, state, m->machine, m->address,
        keeps_number ? holder : find_number(state, agent->machines, m->machine, verdict));
    if (known != NULL) {
        remove_other(&d, known->number);
    }
    bool had_holder = holder != NULL && !d.machines.unidentified;
    drop_settled_others(
        &d, state, m->machine,
        had_holder && verdict == NL_MACHINE_SAME && nl_machine_sent(m->machine, holder->machine));
    note_change(&d, state, m->machine, verdict);
    if (verdict == NL_MACHINE_RETURNS) {
        d.machines.former = NULL;
        d.machines.settled_epoch = agent->epoch + 1;
    }
    if (had_holder && nl_state_has(state, NL_FEATURE_IDENTITY)) {
        remove_other(&d, d.added.number);
        remember_host(&d, m->machine);
        remember_holder(&d, agent, m->machine,
                        verdict == NL_MACHINE_SUCCESSOR && !d.machines.awaited &&
                            (d.machines.just_changed || m->machine->saved_epoch != 0));
    } else if (had_holder && verdict != NL_MACHINE_RETURNS) {
        remember_former(&d, state, agent, m->machine);
    }
    d.machines.holder = &d.added;
    d.machines.token = nl_machine_get_value(m->token_sha256.data);
    d.machines.unidentified = d.machines.awaited = false;
    return nl_machines_store(state, agent, &d.machines);
}

// Fills the fields of feature version 18 in d->added.
static void record_refusal(struct draft *d, const struct nl_state *state, const Register *m,
                           const Record *known, bool held_earlier) {
    bool continues = known != NULL && known->since_ms != 0 && known->since_ms <= state->clock_ms &&
                     nl_machine_sent(m->machine, known->machine);
    d->added.since_ms = continues ? known->since_ms : state->clock_ms;
    d->added.earlier_holder = held_earlier && !d->added.copy;
    d->added.epoch =
        m->machine->saved_epoch > m->last_epoch ? m->machine->saved_epoch : m->last_epoch;
    if (known != NULL && known->copy && d->added.copy && known->epoch > d->added.epoch) {
        d->added.epoch = known->epoch;
    }
    // A node probes the holder only for a number that is higher than those it has probed for.
    if (known != NULL && (known->earlier_holder || known->only_renewed) && !held_earlier) {
        d->added.number = ++d->machines.last_number;
    }
}

int nl_machines_refuse(struct nl_apply *a, uint32_t agent_slot, const Register *m,
                       struct nl_identity_verdict judged) {
    if (judged.verdict == NL_MACHINE_OUTDATED) {
        return nl_apply_done(a, NL_OUTCOME_STALE, 0);
    }
    if (m->machine == NULL) {
        return nl_apply_done(a, NL_OUTCOME_LOCKED, judged.why);
    }
    const struct nl_agent *agent = nl_state_agent(a->state, m->agent_id);
    const Record *known = nl_identity_find_refused(agent->machines, m->machine);
    struct draft d;
    begin_draft(&d, agent);
    record_attempt(&d, a->state, m->machine, m->address,
                   find_number(a->state, agent->machines, m->machine, judged.verdict));
    d.added.copy = judged.verdict == NL_MACHINE_COPY;
    d.added.refusals = 1;
    if (known != NULL) {
        d.added.refusals = known->refusals + (known->refusals < UINT32_MAX);
        remove_other(&d, known->number);
    }
    if (nl_state_has(a->state, NL_FEATURE_IDENTITY)) {
        record_refusal(&d, a->state, m, known, judged.held_earlier);
        remove_other(&d, d.added.number);
    }
    push_other(&d, &d.added);
    int rv = commit_draft(a, agent_slot, &d);
    enum nl_outcome_code code = d.added.copy ? NL_OUTCOME_DENIED : NL_OUTCOME_LOCKED;
    return rv == NL_OK ? nl_apply_done(a, code, judged.why) : rv;
}

int nl_machines_note_revocation(struct nl_state *state, struct nl_agent *agent) {
    struct draft d;
    if (!nl_state_has(state, NL_FEATURE_MACHINES)) {
        return NL_OK;
    }
    begin_draft(&d, agent);
    d.machines.revoked_ms = state->clock_ms;
    return nl_machines_store(state, agent, &d.machines);
}

// ---- AgentMachine ----------------------------------------------------------

static int mark_copies(struct nl_apply *a, const struct nl_agent_rec *rec,
                       const Nodelink__V1__AgentMachine *m) {
    struct draft d;
    uint64_t marked = 0;
    begin_draft(&d, &rec->agent);
    for (size_t i = 0; i < d.machines.n_others; i++) {
        if (nl_machines_is_undecided(d.others[i]) && d.others[i]->number <= m->machine) {
            d.others[i]->copy = true;
            marked++;
        }
    }
    if (marked == 0 || rec->agent.epoch != m->epoch || d.machines.awaited) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
    }
    int rv = commit_draft(a, rec->head.slot, &d);
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, marked) : rv;
}

// Returns how many refused machines `number` selects, and one of them in *ret.
static size_t select_others(const struct nl_state *state, const struct draft *d, uint32_t number,
                            Record **ret) {
    size_t n = 0;
    for (size_t i = 0; i < d->machines.n_others; i++) {
        Record *other = d->others[i];
        bool recent = !other->departed && state->clock_ms < other->seen_ms + NL_MACHINES_WAIT_MS;
        if (number != 0 ? other->number == number : recent) {
            *ret = other;
            n++;
        }
    }
    return n;
}

// `epoch` is for the record of the previous holder.
static void replace_holder(struct draft *d, Record *chosen, uint64_t epoch) {
    const Machine *machine = chosen->machine;
    remove_other(d, chosen->number);
    if (d->machines.holder != NULL) {
        d->former = *d->machines.holder;
        d->former.copy = true;
        d->former.refusals = 1;
        d->former.epoch = epoch;
        push_other(d, &d->former);
    }
    chosen->copy = chosen->earlier_holder = chosen->only_renewed = false;
    chosen->refusals = 0;
    d->machines.holder = chosen;
    d->machines.former = NULL;
    // If its last attempt was the first to be refused, it has not reported the mark yet.
    d->machines.forgiven_mark = machine->mark != 0 ? machine->mark : nl_machine_nonce(machine);
    d->machines.awaited = true;
    d->machines.unidentified = false;
}

static int accept_machine(struct nl_apply *a, const struct nl_agent_rec *rec, uint32_t number) {
    struct draft d;
    Record *chosen = NULL;
    begin_draft(&d, &rec->agent);
    const Record *holder = d.machines.holder;
    if (holder != NULL && (number != 0 ? number == holder->number : d.machines.awaited)) {
        return nl_apply_done(a, NL_OUTCOME_EXISTED, holder->number);
    }
    size_t n = select_others(a->state, &d, number, &chosen);
    if (n != 1) {
        return nl_apply_done(a, n == 0 ? NL_OUTCOME_NO_TASK : NL_OUTCOME_CONFLICT, n);
    }
    if (chosen->departed) {
        return nl_apply_done(a, NL_OUTCOME_TOO_LATE, chosen->number);
    }
    // The chosen machine may have stopped trying, so a working host is not evicted by default.
    bool connected = rec->agent.connection == NL_AGENT_CONNECTED;
    if (connected && number == 0) {
        return nl_apply_done(a, NL_OUTCOME_LOCKED, chosen->number);
    }
    if (holder != NULL && !d.machines.awaited) {
        d.replaced = *holder;
        d.replaced.seen_ms = a->state->clock_ms;
        d.machines.replaced = &d.replaced;
    }
    uint64_t epoch = 0;
    if (nl_state_has(a->state, NL_FEATURE_IDENTITY)) {
        epoch = rec->agent.epoch;
        chosen->since_ms = a->state->clock_ms;
    }
    replace_holder(&d, chosen, epoch);
    uint32_t slot = rec->head.slot;
    int rv = commit_draft(a, slot, &d);
    if (rv == NL_OK && connected) {
        rv = nl_agent_disconnect(a, slot, "an administrator accepted another machine");
    }
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, chosen->number) : rv;
}

// Returns the draft's record of a machine that has called JoinService, or NULL.
static Record *find_caller(struct draft *d, const Machine *machine) {
    const Record *known = nl_identity_find_refused(&d->machines, machine);
    for (size_t i = 0; i < d->machines.n_others; i++) {
        Record *other = d->others[i];
        // A call has no nonce, and there may be no holder to compare with.
        bool called_before = other->only_renewed && other->machine->boot == machine->boot &&
                             nl_machine_is_identical(other->machine, machine);
        if (known != NULL ? other == known : called_before) {
            return other;
        }
    }
    return NULL;
}

// Under mutual TLS, a machine without a valid certificate can't register. Its request for one
// therefore counts as an attempt, which an administrator can accept.
static void record_renewal(struct draft *d, const struct nl_state *state,
                           const Nodelink__V1__AgentMachine *m) {
    Record *known = find_caller(d, m->caller), *record = known;
    uint32_t refusals = known != NULL ? known->refusals : 0;
    if (known == NULL || known->only_renewed) {
        record_attempt(d, state, m->caller, m->address, known);
        record = &d->added;
        record->only_renewed = true;
    }
    record->refusals = refusals + (refusals < UINT32_MAX);
    record->seen_ms = state->clock_ms;
    record->departed = false;
    remove_other(d, record->number);
    push_other(d, record);
}

// The record stays, because a revert to a snapshot can bring the copy back.
static bool record_departure(struct draft *d, const Machine *machine) {
    Record *known = find_caller(d, machine);
    if (known == NULL) {
        return false;
    }
    known->departed = true;
    remove_other(d, known->number);
    d->others[d->machines.n_others++] = known;
    return true;
}

static int note_call(struct nl_apply *a, const struct nl_agent_rec *rec,
                     const Nodelink__V1__AgentMachine *m) {
    if (m->caller == NULL || !nl_machine_ok(m->caller) || m->token_sha256.len != NL_SHA256_LEN) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    if (!nl_agent_has_token(&rec->agent, m->token_sha256.data)) {
        return nl_apply_done(a, NL_OUTCOME_BAD_TOKEN, 0);
    }
    struct draft d;
    begin_draft(&d, &rec->agent);
    if (m->verb == VERB(DEPARTED)) {
        if (!record_departure(&d, m->caller)) {
            return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);
        }
    } else if (nl_machines_judge_call(a->state, &rec->agent, m->caller, m->token_sha256.data,
                                      NL_MACHINE_RENEW) == NL_MACHINE_SAME) {
        return nl_apply_done(a, NL_OUTCOME_NOTHING, 0);  // it has got the name since its call
    } else {
        record_renewal(&d, a->state, m);
    }
    int rv = commit_draft(a, rec->head.slot, &d);
    return rv == NL_OK ? nl_apply_done(a, NL_OUTCOME_OK, 0) : rv;
}

int nl_apply_machine(struct nl_apply *a, const Nodelink__V1__AgentMachine *m) {
    bool decides = m->verb == VERB(ACCEPT) || m->verb == VERB(REFUSE);
    bool of_call = m->verb == VERB(RENEWAL_REFUSED) || m->verb == VERB(DEPARTED);
    if (!(decides && nl_state_has(a->state, NL_FEATURE_MACHINES)) &&
        !(of_call && nl_state_has(a->state, NL_FEATURE_IDENTITY))) {
        return nl_apply_done(a, NL_OUTCOME_INVALID, 0);
    }
    const struct nl_agent_rec *rec = nl_agent_present(a->state, m->agent_id);
    if (rec == NULL) {
        return nl_apply_done(a, NL_OUTCOME_NO_AGENT, 0);
    }
    if (of_call) {
        return note_call(a, rec, m);
    }
    return m->verb == VERB(ACCEPT) ? accept_machine(a, rec, m->machine) : mark_copies(a, rec, m);
}

// ---- storage ---------------------------------------------------------------

static bool record_ok(const Record *record) {
    return record == NULL || (record->machine != NULL && nl_machine_ok(record->machine));
}

int nl_machines_load(struct nl_agent *agent, const Machines *machines) {
    if (machines == NULL) {
        return NL_OK;
    }
    bool ok = machines->n_others <= NL_MACHINES_OTHERS_MAX && record_ok(machines->holder) &&
              record_ok(machines->former) && record_ok(machines->replaced);
    for (size_t i = 0; ok && i < machines->n_others; i++) {
        ok = record_ok(machines->others[i]);
    }
    for (size_t i = 0; ok && i < machines->n_earlier; i++) {
        ok = record_ok(machines->earlier[i]);
    }
    if (!ok || machines->n_earlier > NL_MACHINES_EARLIER_MAX || machines->n_boots > NL_BOOTS_MAX ||
        machines->host_keys.len % NL_MACHINE_VALUE_SIZE != 0) {
        return NL_ECORRUPT;
    }
    agent->machines = nl_message_compact(&machines->base);
    return agent->machines != NULL ? NL_OK : NL_ENOMEM;
}

void nl_machines_forget(struct nl_state *state, struct nl_agent *agent) {
    nl_release(state, agent->machines);
    agent->machines = NULL;
}
