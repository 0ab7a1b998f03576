/* See heartbeat.h. It has its own thread and connections, so that a silent southbound database delays no change. */
#include "heartbeat.h"

#include "proto/core/speedup.h"
#include "reconcile.h"
#include "server/core/base/background_task.h"
#include "server/core/base/daemon.h"
#include "server/lib/ovsdb/ovsdb_values.h"
#include "server/model/advice.h"
#include "servers.h"
#include "stall.h"

#include <stdlib.h>

enum { BEAT_MS = 30 * 1000 }; /* each number wakes ovn-northd and every ovn-controller */

static const char *const database_names[] = {[OVN_NORTHBOUND] = "northbound", [OVN_SOUTHBOUND] = "southbound"};

struct reading {
    uint64_t term;
    uint64_t count;             /* of readings since the database last failed to answer */
    int64_t delivered, beat_ms; /* beat_ms: when the next number is due */
    struct ovn_stall stall;
    struct error southbound; /* while anything lags: why that database does not answer, if it does not */
    int64_t survey_ms;       /* when the servers are due, if they have no fault */
    struct ovn_servers servers[OVN_DATABASES];
};

static struct {
    pthread_mutex_t lock; /* protects the rest; never held during a call */
    char *southbound;
    bool members_lag;
    struct reading last;
} heartbeat = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* At most one number is on its way, so a slow ovn-northd gets no further work from here. The row is missing until
 * ovn-northd has run once. */
static int read_and_beat(struct ovsdb *db, struct reading *reading, struct error *err)
{
    json_t *results = NULL;
    if (ovsdb_transact(db, json_pack("[o]", ovsdb_select("NB_Global", NULL, "nb_cfg sb_cfg")), &results, err) !=
        STATUS_OK) {
        return (int)err->code;
    }
    const json_t *row = json_array_get(ovsdb_rows(results, 0), 0);
    reading->delivered = json_integer_value(json_object_get(row, "sb_cfg"));
    const bool behind = row == NULL || reading->delivered < json_integer_value(json_object_get(row, "nb_cfg"));
    json_decref(results);
    ovn_stall_observe(&reading->stall, reading->delivered, behind, time_mono_ms());
    if (behind || time_mono_ms() < reading->beat_ms) {
        return STATUS_OK;
    }
    reading->beat_ms = time_mono_ms() + speedup_shorten(BEAT_MS);
    return ovsdb_transact(db, json_pack("[o]", ovsdb_mutate("NB_Global", NULL, "nb_cfg", "+=", json_integer(1))), NULL,
                          err);
}

static void check_servers(struct reading *reading, const struct ovsdb_target *targets, struct arena *arena)
{
    const bool is_due = time_mono_ms() >= reading->survey_ms;
    for (size_t i = 0; i < OVN_DATABASES; i++) {
        if (is_due || reading->servers[i].cause[0] != '\0') {
            ovn_servers_check(&reading->servers[i], &targets[i], database_names[i], arena);
        }
    }
    reading->survey_ms = is_due ? time_mono_ms() + speedup_shorten(BEAT_MS) : reading->survey_ms;
}

static void take_reading(struct reading *reading, const char *southbound, bool members_lag, struct arena *arena)
{
    const struct ovsdb_target targets[] = {
        [OVN_NORTHBOUND] = ovn_northbound(arena), [OVN_SOUTHBOUND] = ovn_southbound(southbound, arena)};
    struct error err = ERROR_INIT;
    struct ovsdb *db = NULL;
    const bool answers = ovsdb_connect(&targets[OVN_NORTHBOUND], &db, &err) == STATUS_OK &&
                         read_and_beat(db, reading, &err) == STATUS_OK;
    ovsdb_close(db);
    if (!answers) {
        /* The reconciler reports an outage. It does not end the faults of the servers. */
        *reading = (struct reading){.term = reading->term, .servers = {reading->servers[0], reading->servers[1]}};
        return;
    }
    reading->count++;
    reading->southbound = (struct error)ERROR_INIT;
    if (reading->stall.stalled || members_lag) {
        const int status = ovsdb_connect(&targets[OVN_SOUTHBOUND], &db, &err);
        reading->southbound = status == STATUS_OK ? (struct error)ERROR_INIT : err;
        ovsdb_close(db);
    }
    check_servers(reading, targets, arena);
}

/* The caller holds the lock. */
static struct reading last_of_term(uint64_t term)
{
    return heartbeat.last.term == term ? heartbeat.last : (struct reading){.term = term};
}

static int64_t run_in_background(void *ud)
{
    const uint64_t term = daemon_leading_term(the_daemon);
    if (term == 0) {
        return BACKGROUND_DONE;
    }
    struct arena arena;
    arena_init(&arena);
    pthread_mutex_lock(&heartbeat.lock);
    struct reading reading = last_of_term(term);
    const char *southbound = arena_strdup(&arena, heartbeat.southbound);
    const bool members_lag = heartbeat.members_lag;
    pthread_mutex_unlock(&heartbeat.lock);
    take_reading(&reading, southbound, members_lag, &arena);
    pthread_mutex_lock(&heartbeat.lock);
    heartbeat.last = reading;
    pthread_mutex_unlock(&heartbeat.lock);
    arena_clear(&arena);
    return BACKGROUND_DONE;
}

void ovn_heartbeat_check(const char *southbound, bool members_lag)
{
    static struct background_task task = {.name = "ovn-heartbeat", .run = run_in_background};
    pthread_mutex_lock(&heartbeat.lock);
    free(heartbeat.southbound);
    heartbeat.southbound = xstrdup(southbound);
    heartbeat.members_lag = members_lag;
    pthread_mutex_unlock(&heartbeat.lock);
    background_task_request(&task);
}

void ovn_heartbeat_reset(void)
{
    pthread_mutex_lock(&heartbeat.lock);
    heartbeat.last = (struct reading){0};
    pthread_mutex_unlock(&heartbeat.lock);
}

struct ovn_heartbeat ovn_heartbeat_last(struct arena *arena)
{
    const uint64_t term = daemon_leading_term(the_daemon);
    pthread_mutex_lock(&heartbeat.lock);
    const struct reading last = last_of_term(term);
    pthread_mutex_unlock(&heartbeat.lock);
    struct ovn_heartbeat out = {.delivered = last.delivered, .stalled = last.stall.stalled};
    /* Debian's unit of ovn-northd also stops both databases, so only a restart of all three brings them back. */
    out.condition = (struct condition){
        .kind = WARNING_OVN_STALLED,
        .cause = "ovn-northd is stopped, hangs or has lost its databases, so new OVN ports and other changes do not "
                 "work.",
        .advice =
            PLAIN_ADVICE("Run \"systemctl restart ovn-central\" on the hosts of OVN's databases, one after another; "
                         "/var/log/ovn/ovn-northd.log there has the details.")};
    if (last.southbound.code != STATUS_OK) {
        out.southbound_error = arena_strdup(arena, last.southbound.text);
        out.condition.cause = arena_printf(
            arena, "OVN's southbound database does not answer, so new OVN ports and other changes do not work: %s",
            out.southbound_error);
        out.condition.advice = PLAIN_ADVICE(OVN_SOUTHBOUND_FIX);
    }
    /* The members are compared with the number from the first reading. */
    out.knows_stall = last.count > 1 && (last.stall.stalled || last.stall.readings == 0);
    out.knows_servers = last.count > 0;
    for (size_t i = 0; i < OVN_DATABASES; i++) {
        if (ovn_servers_describe(&last.servers[i], database_names[i], arena,
                                 &out.server_faults[out.server_fault_count])) {
            out.server_fault_count++;
        } else if (last.servers[i].cause[0] != '\0') {
            out.knows_servers = false;
        }
    }
    return out;
}
