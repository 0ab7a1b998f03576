/* The leader starts a failover for members that have been silent for too long. */
#include "failover.h"

#include "proto/core/speedup.h"
#include "server/cluster/members.h"
#include "server/core/base/cluster_calls.h"
#include <inttypes.h>
#include <stdatomic.h>
#include <stdlib.h>

enum {
    DECIDE_GAP_MS = 1000,  /* between two checks of the silent members */
    TAKEN_GAP_MS = 30000,  /* after a failover has begun, until the remaining instances are tried again */
    REFUSED_GAP_MS = 5000, /* after a dead member turned out to have nothing that can fail over */
    SILENT_GAP_MS = 5000,  /* a member that was not silent for this long has been back in between */
    DECIDED_MAX = 64,
};

struct failover_attempt { /* owned by its thread */
    uint64_t term, *members;
    size_t count;
};

static atomic_bool deciding;

/* A member for which a failover was attempted. The next attempt waits, unless the member has been back in between. */
struct decided {
    uint64_t member;
    int64_t until_ms, silent_ms; /* when it was last seen among the silent ones */
};

/* Only the deciding thread calls this. Returns NULL if the table is full; the member is then checked every time. */
static struct decided *decided_of(uint64_t member)
{
    static struct decided all[DECIDED_MAX];
    const int64_t now = time_mono_ms();
    struct decided *found = NULL;
    for (size_t i = 0; i < DECIDED_MAX; i++) {
        if (now - all[i].silent_ms > SILENT_GAP_MS) {
            all[i] = (struct decided){0};
        }
        if (all[i].member == member || (all[i].member == 0 && found == NULL)) {
            found = &all[i];
        }
    }
    if (found != NULL) {
        found->member = member;
        found->silent_ms = now;
    }
    return found;
}

static void *failover_main(void *ud)
{
    struct failover_attempt *attempt = ud;
    for (size_t i = 0; i < attempt->count; i++) {
        struct decided *decided = decided_of(attempt->members[i]);
        if (decided != NULL && time_mono_ms() < decided->until_ms) {
            continue;
        }
        struct arena arena;
        struct error err = ERROR_INIT;
        Covey__Internal__V1__TakeOverRequest request = COVEY__INTERNAL__V1__TAKE_OVER_REQUEST__INIT;
        arena_init(&arena);
        request.leader = daemon_id(the_daemon);
        request.term = attempt->term;
        request.member = attempt->members[i];
        ProtobufCMessage *answer = NULL;
        ask_cluster(NULL, "covey.internal.v1.Replicas", "TakeOver", &request.base, &answer, &arena, &err);
        if (decided != NULL) {
            decided->until_ms = time_mono_ms() + speedup_shorten(err.code == STATUS_OK ? TAKEN_GAP_MS : REFUSED_GAP_MS);
        }
        if (err.code != STATUS_OK &&
            err.code != STATUS_FAILED_PRECONDITION) { /* the latter: nothing that can fail over */
            log_warn("replicas.takeover", "member=%" PRIu64 " error=\"%s\"", request.member, err.text);
        }
        arena_clear(&arena);
    }
    free(attempt->members);
    free(attempt);
    atomic_store(&deciding, false);
    return NULL;
}

static void start_failovers(const uint64_t *members, size_t count)
{
    struct failover_attempt *attempt = xcalloc(1, sizeof *attempt);
    *attempt = (struct failover_attempt){
        .term = daemon_term(the_daemon), .members = xcalloc(count, sizeof *members), .count = count};
    for (size_t i = 0; i < count; i++) {
        attempt->members[i] = members[i];
    }
    atomic_store(&deciding, true);
    if (background_start("takeover", failover_main, attempt) != 0) {
        free(attempt->members);
        free(attempt);
        atomic_store(&deciding, false);
    }
}

void replicas_watch(struct daemon *daemon, bool serves)
{
    static int64_t decide_ms;
    const uint64_t *silent = NULL;
    const int64_t now = time_mono_ms();
    leases_note_leadership();
    if (!serves) {
        return;
    }
    const size_t count = healing_silent(&silent);
    if (count > 0 && now >= decide_ms && !atomic_load(&deciding)) {
        decide_ms = now + DECIDE_GAP_MS;
        start_failovers(silent, count);
    }
}
