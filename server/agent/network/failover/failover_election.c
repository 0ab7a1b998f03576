/* See failover_election.h. */
#include "failover_election.h"

enum {
    QUERY_MS = 400,
    HURRIED_QUERY_MS = 100,
    QUERIES_TO_CLAIM = 5, /* counted and not timed, so that a daemon which has stalled claims nothing */
    TURNS_MS = 400,       /* over which the claims of members with the same priority are spread */
    ADVERT_MS = 2000,
    REPEAT_MS = 250,
    REPEATS = 3,
    ISOLATION_MS = 10000, /* for which a holder may lack a leader, as during a restart of its daemon */
    SILENCE_MS_MIN = 3 * ADVERT_MS,
    FENCE_MS = 5000, /* within which a claim follows a fence that works */
    ROUNDS_TO_REPORT = 2,
};

void election_start(struct election *election, bool holds, int64_t now_ms)
{
    *election = (struct election){.member = election->member,
                                  .priority = election->priority,
                                  .turn = election->turn,
                                  .turns = election->turns,
                                  .offline_ms = election->offline_ms,
                                  .holds = holds,
                                  .hurries = true,
                                  .advertised = election->priority,
                                  .advert_heard_ms = now_ms,
                                  .due_ms = now_ms};
}

static void plan_claim(struct election *election, bool preempts, int64_t now_ms)
{
    if (election->claim_ms == 0 && election->priority != PRIORITY_RESIGNING) {
        election->preempts = preempts;
        election->claim_ms = now_ms + (int64_t)(PRIORITY_NORMAL - election->priority) * TURNS_MS +
                             (int64_t)election->turn * TURNS_MS / election->turns;
    }
}

void election_hear_answer(struct election *election)
{
    election->contested = election->holds;
    election->unanswered = 0;
    election->hurries = false;
    if (!election->preempts) {
        election->claim_ms = 0;
    }
}

/* A standby that has just started asks everybody. Until it has heard an advert, it could not pass connections to this
 * member after a takeover. */
void election_hear_query(struct election *election, bool unicast)
{
    const int64_t earliest_ms = election->advert_sent_ms + REPEAT_MS;
    if (election->holds && !unicast && earliest_ms < election->due_ms) {
        election->due_ms = earliest_ms;
    }
}

static void repeat_adverts(struct election *election, bool announces, int64_t now_ms)
{
    election->repeats = REPEATS;
    election->announces = announces;
    election->due_ms = now_ms;
}

void election_hear_advert(struct election *election, uint64_t member, unsigned priority, int64_t now_ms)
{
    /* Both sides compare what they have advertised, so that they never both give up. */
    if (election->holds &&
        (election->advertised > priority || (election->advertised == priority && election->member < member))) {
        repeat_adverts(election, true, now_ms);
        return;
    }
    if (election->holds) {
        election_start(election, false, now_ms);
    }
    if (election->priority <= priority || election->holder != member) {
        election->outranks_since_ms = 0;
    }
    election->holder = member;
    election->advert_heard_ms = now_ms;
    election->fences = 0;
    election_hear_answer(election);
    if (election->priority > priority && election->outranks_since_ms == 0) {
        election->outranks_since_ms = now_ms;
    }
    const bool isolated = priority == PRIORITY_ISOLATED || priority == PRIORITY_ISOLATED_EVACUATED;
    if (election->priority > priority && (!isolated || now_ms - election->outranks_since_ms >= ISOLATION_MS)) {
        plan_claim(election, true, now_ms);
    } else {
        election->claim_ms = 0;
        election->preempts = false;
    }
}

/* Queries are aligned, so that one wake-up serves all addresses. */
static int64_t next_multiple(int64_t now_ms, int64_t interval_ms)
{
    return (now_ms / interval_ms + 1) * interval_ms;
}

static unsigned step_standby(struct election *election, int64_t now_ms)
{
    const int64_t silence_ms = election->offline_ms > SILENCE_MS_MIN ? election->offline_ms : SILENCE_MS_MIN;
    unsigned actions = election->unanswered == 0 && !election->hurries ? ELECTION_QUERY_HOLDER : ELECTION_QUERY_ALL;
    if (election->unanswered >= QUERIES_TO_CLAIM) {
        plan_claim(election, false, now_ms);
        election->fences = 0;
        election->hurries = false;
    } else if (election->unanswered == 0 && election->priority >= PRIORITY_EVACUATED &&
               now_ms - election->advert_heard_ms >= silence_ms) {
        /* The holder's rules are getting out of date. A host that answers after the fence is not a member. */
        actions |= ELECTION_FENCE;
        election->fences++;
        election->fence_ms = now_ms;
        election->fenced_holder = election->holder;
        election->holder = 0;
        election->advert_heard_ms = now_ms;
        election->hurries = true;
    }
    election->unanswered += election->unanswered < QUERIES_TO_CLAIM;
    election->due_ms = election->hurries ? now_ms + HURRIED_QUERY_MS : next_multiple(now_ms + QUERY_MS / 2, QUERY_MS);
    return actions;
}

/* An isolated holder announces only its claim, so that clients which hear two holders follow the other one. */
static unsigned step_holder(struct election *election, int64_t now_ms)
{
    const bool announces = election->priority == PRIORITY_NORMAL || (election->repeats > 0 && election->announces);
    const unsigned actions = ELECTION_ADVERTISE | (announces ? ELECTION_ANNOUNCE : 0);
    election->advert_sent_ms = now_ms;
    if (election->repeats > 0) {
        election->repeats--;
        election->due_ms = now_ms + REPEAT_MS;
        return actions;
    }
    election->contested_rounds = election->contested ? election->contested_rounds + 1 : 0;
    election->contested = false;
    election->due_ms = next_multiple(now_ms, ADVERT_MS);
    return actions | ELECTION_QUERY_ALL;
}

unsigned election_step(struct election *election, int64_t now_ms)
{
    if (election->holds && election->advertised != election->priority) {
        election->advertised = election->priority;
        repeat_adverts(election, false, now_ms);
    }
    if (election->priority == PRIORITY_RESIGNING) {
        election->claim_ms = 0;
    }
    if (now_ms < election->due_ms) {
        return 0;
    }
    return election->holds ? step_holder(election, now_ms) : step_standby(election, now_ms);
}

int64_t election_next_ms(const struct election *election)
{
    return election->claim_ms != 0 && election->claim_ms < election->due_ms ? election->claim_ms : election->due_ms;
}

bool election_wants_claim(const struct election *election, int64_t now_ms)
{
    return election->claim_ms != 0 && now_ms >= election->claim_ms && election->priority != PRIORITY_RESIGNING;
}

bool election_has_predecessor(const struct election *election, int64_t now_ms)
{
    return election->preempts || (election->fence_ms != 0 && now_ms - election->fence_ms < FENCE_MS);
}

bool election_knows_predecessor(const struct election *election)
{
    return election->preempts || election->fenced_holder != 0;
}

void election_claim(struct election *election, int64_t now_ms)
{
    election_start(election, true, now_ms);
    repeat_adverts(election, true, now_ms);
}

bool election_is_answered(const struct election *election)
{
    return !election->holds && !election->hurries && election->unanswered < QUERIES_TO_CLAIM;
}

bool election_hears_foreign_host(const struct election *election)
{
    return election->holds ? election->contested_rounds >= ROUNDS_TO_REPORT
                           : election->fences > 0 && election_is_answered(election);
}
