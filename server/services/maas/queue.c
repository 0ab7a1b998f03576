/* The leader's job that applies pending rows, and keeps the warnings about them up to date. */
#include "maas.h"

#include "audit.h"
#include "server/core/base/table_watch.h"
#include "server/core/scheduler/scheduler.h"
#include "server/core/warnings/warnings.h"
#include "server/model/advice.h"
#include "server/services/instances/instance.h"
#include "sync.h"
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

enum {
    RETRY_MS = 5000,          /* while MAAS is unavailable, or rows are left for another reason */
    REFUSED_RETRY_MS = 30000, /* for changes that MAAS has refused */
    AUDIT_INTERVAL_S = 600,
};

#define INACTIVE_ENTITY "/1.0/networks"

static atomic_bool rows_changed, review_due, audit_due, work_left;

/* Only the job's thread uses these. */
static int64_t refusals_retried_ms;
static bool was_unavailable;

struct pass {
    struct arena arena;
    struct maas_client client;
    struct maas_row *rows;
    size_t count;
    bool retries_refusals;
    struct error outage;    /* STATUS_OK while MAAS answers */
    struct error unaudited; /* why the audit failed */
};

static int read_rows(struct sql *sql, void *ud, struct error *err)
{
    struct pass *pass = ud;
    return maas_rows_load(sql, MAAS_ALL_ROWS, &pass->rows, &pass->count, &pass->arena, err);
}

/* ---- warnings ---- */

/* libcurl's errors say "after 3 ms" or "after 10002 milliseconds", which would make every failure a new one. */
static const char *without_duration(const char *text, struct arena *arena)
{
    static const char after[] = " after ";
    for (const char *at = strstr(text, after); at != NULL; at = strstr(at + 1, after)) {
        const char *number = at + strlen(after);
        const char *unit = number + strspn(number, "0123456789");
        if (unit > number && (str_prefix(unit, " ms") || str_prefix(unit, " milliseconds"))) {
            return arena_printf(arena, "%.*s%s", (int)(at - text), text, unit + 1 + strcspn(unit + 1, " :"));
        }
    }
    return text;
}

struct warning_search {
    const struct warning *warning;
    int64_t found;
};

static int find_warning(struct sql *sql, void *ud, struct error *err)
{
    struct warning_search *search = ud;
    const struct warning *warning = search->warning;
    return sql_get_int(sql, &search->found, err,
                       "SELECT count(*) FROM warnings WHERE type_code = ?1 AND status <> ?2 AND last_message = ?3"
                       " AND entity = coalesce(?4, '')",
                       "iiss", (int64_t)warning->kind, (int64_t)WARNING_RESOLVED, warning->message,
                       warning->entity_url);
}

/* Retries write only what has changed. */
static bool is_stored(const struct warning *warning)
{
    struct warning_search search = {.warning = warning};
    return daemon_read(the_daemon, DB_LOCAL, find_warning, &search, NULL, ERROR_IGNORED) == STATUS_OK &&
           search.found > 0;
}

static void warn_once(const struct warning *warning)
{
    if (!is_stored(warning)) {
        warnings_raise(the_daemon, warning);
    }
}

static void warn_of_outage(const char *message, struct arena *arena)
{
    warn_once(&(struct warning){.kind = WARNING_MAAS_UNREACHABLE, .message = without_duration(message, arena)});
}

struct refusal {
    int64_t row;
    char digest[MAAS_DIGEST_SIZE];
    struct warning warning;
};

static int write_refusal(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct refusal *refusal = ud;
    if (sql_exec(sql, err, "UPDATE maas_devices SET refused = ?2 WHERE id = ?1", "is", refusal->row, refusal->digest) !=
        STATUS_OK) {
        return (int)err->code;
    }
    return warning_raise(sql, &refusal->warning, time_unix_ns(), err);
}

static int store_refusal(struct pass *pass, const struct maas_row *row, const char *reason, struct error *err)
{
    struct refusal refusal = {
        .row = row->id, .warning = {.kind = WARNING_MAAS_DEVICE, .message = without_duration(reason, &pass->arena)}};
    struct warning *warning = &refusal.warning;
    maas_digest(pass->client.url, &row->wanted, refusal.digest);
    if (str_empty(row->wanted.name)) {
        warning->message = arena_printf(&pass->arena, "Failed to delete the device \"%s\": %s", row->identity.hostname,
                                        warning->message);
        warning->advice = PLAIN_ADVICE("Allow the deletion in MAAS, or delete the device there.");
    } else {
        warning->project = row->wanted.project;
        warning->entity_url = instance_url(&pass->arena, "instances", row->wanted.project, row->wanted.name);
    }
    if (str_eq(refusal.digest, row->refused) && is_stored(warning)) {
        return STATUS_OK;
    }
    return daemon_write(the_daemon, NULL, write_refusal, &refusal, NULL, NULL, NULL, err);
}

/* The warnings of the leader that should be resolved. */
struct obsolete {
    struct arena *arena;
    struct settings still_refused; /* its keys are entities: URLs, and "" for deleted instances */
    bool still_unavailable, still_inactive;
    int64_t *ids;
    size_t count;
};

static int read_obsolete(struct sql *sql, void *ud, struct error *err)
{
    struct obsolete *in = ud;
    struct sql_stmt *s = sql_query(
        sql, "SELECT id, type_code, entity, node_id FROM warnings WHERE status <> ?1 AND type_code IN (?2, ?3, ?4)",
        "iiii", (int64_t)WARNING_RESOLVED, (int64_t)WARNING_MAAS_DEVICE, (int64_t)WARNING_MAAS_UNREACHABLE,
        (int64_t)WARNING_INACTIVE_KEYS);
    while (sql_next(s)) {
        bool stays = settings_get(&in->still_refused, sql_text(s, 2)) != NULL;
        if (sql_int(s, 1) == WARNING_MAAS_UNREACHABLE) {
            stays = sql_null(s, 3) ? in->still_unavailable : maas_configured(); /* members resolve their own */
        } else if (sql_int(s, 1) == WARNING_INACTIVE_KEYS) {
            stays = in->still_inactive || !str_eq(sql_text(s, 2), INACTIVE_ENTITY);
        }
        if (!stays) {
            in->ids = arena_grow(in->arena, in->ids, in->count, sizeof *in->ids);
            in->ids[in->count++] = sql_int(s, 0);
        }
    }
    return sql_done(s, err);
}

static int write_resolved(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct obsolete *in = ud;
    int status = STATUS_OK;
    for (size_t i = 0; i < in->count && status == STATUS_OK; i++) {
        status = sql_exec(sql, err, "UPDATE warnings SET status = ?2, last_seen_date = ?3 WHERE id = ?1", "iii",
                          in->ids[i], (int64_t)WARNING_RESOLVED, time_unix_ns());
    }
    return status;
}

struct inactive_keys {
    struct arena *arena;
    const char *names; /* "" if there are none */
    Advice *advice;    /* for the first one */
};

static int read_inactive_keys(struct sql *sql, void *ud, struct error *err)
{
    struct inactive_keys *in = ud;
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT k.key, n.name, p.name FROM maas_inactive_keys k"
                                   " JOIN networks n ON n.id = k.network_id JOIN projects p ON p.id = n.project_id"
                                   " ORDER BY k.network_id, k.key",
                                   "");
    for (in->names = ""; sql_next(s);) {
        const char *key = sql_text(s, 0), *network = sql_text(s, 1);
        if (str_empty(in->names)) {
            in->advice =
                advise(in->arena, "Run %p. If you need the key, set it again afterwards.",
                       ACTION(in->arena, NETWORK_UNSET, .project = sql_text(s, 2), .name = network, .part = key));
        }
        in->names = arena_printf(in->arena, "%s%s%s of network \"%s\"", in->names, str_empty(in->names) ? "" : ", ",
                                 key, network);
    }
    return sql_done(s, err);
}

/* `obsolete` says which warnings about devices and MAAS itself still apply. */
static int update_warnings(struct obsolete *obsolete, bool reviewed, struct error *err)
{
    struct inactive_keys inactive = {.arena = obsolete->arena};
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_inactive_keys, &inactive, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    obsolete->still_inactive = !str_empty(inactive.names);
    if (obsolete->still_inactive && reviewed) {
        const char *message = arena_printf(obsolete->arena,
                                           "An earlier version stored these keys without effect, and they stay "
                                           "inactive until they are unset and set again: %s",
                                           inactive.names);
        warn_once(&(struct warning){.kind = WARNING_INACTIVE_KEYS,
                                    .entity_url = INACTIVE_ENTITY,
                                    .message = message,
                                    .advice = inactive.advice});
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_obsolete, obsolete, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return obsolete->count == 0 ? STATUS_OK
                                : daemon_write(the_daemon, NULL, write_resolved, obsolete, NULL, NULL, NULL, err);
}

/* ---- rows ---- */

static bool is_due(const struct pass *pass, const struct maas_row *row)
{
    char digest[MAAS_DIGEST_SIZE];
    maas_digest(pass->client.url, &row->wanted, digest);
    return !str_eq(digest, row->applied) && (pass->retries_refusals || !str_eq(digest, row->refused));
}

/* Returns an error only if the pass cannot go on. */
static int apply_row(struct pass *pass, const struct maas_row *row, struct error *err)
{
    struct error failure = ERROR_INIT;
    const int status = maas_sync(&pass->client, row->instance, !str_empty(row->wanted.name), &failure);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    if (failure.not_leader || status == STATUS_UNKNOWN) {
        *err = failure;
        return status;
    }
    /* If MAAS fails only for this device, the rows behind it must not wait. */
    if (maas_gave_no_answer(status) && maas_probe(&pass->client, &pass->outage) != STATUS_OK) {
        return STATUS_OK;
    }
    return store_refusal(pass, row, failure.text, err);
}

/* If MAAS fails, the audit stays due, and the pass goes on with the changes. */
static int audit_rows(struct pass *pass, struct error *err)
{
    if (!atomic_exchange(&audit_due, false)) {
        return STATUS_OK;
    }
    if (maas_audit(&pass->client, MAAS_ALL_ROWS, &pass->unaudited) == STATUS_OK) {
        maas_sync_resume();
        return STATUS_OK;
    }
    atomic_store(&audit_due, true);
    if (pass->unaudited.not_leader || pass->unaudited.code == STATUS_UNKNOWN) {
        *err = pass->unaudited;
        return (int)err->code;
    }
    return STATUS_OK;
}

/* Applies the rows that are due, and notes in `obsolete` which warnings still apply. */
static int apply_rows(struct pass *pass, struct obsolete *obsolete, struct error *err)
{
    size_t pending = 0;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_rows, pass, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < pass->count && pass->outage.code == STATUS_OK; i++) {
        if (is_due(pass, &pass->rows[i]) && apply_row(pass, &pass->rows[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_rows, pass, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < pass->count; i++) {
        const struct maas_row *row = &pass->rows[i];
        const struct maas_wanted *wanted = &row->wanted;
        const bool is_pending = maas_row_is_pending(row, pass->client.url);
        pending += is_pending;
        if (is_pending && !str_empty(row->refused)) {
            const char *entity =
                str_empty(wanted->name) ? "" : instance_url(&pass->arena, "instances", wanted->project, wanted->name);
            settings_set(&obsolete->still_refused, entity, "true", &pass->arena);
        }
    }
    obsolete->still_unavailable = pending > 0 && pass->outage.code != STATUS_OK;
    if (obsolete->still_unavailable) {
        const char *message = arena_printf(&pass->arena, "Changes of %zu device%s are queued: %s", pending,
                                           pending == 1 ? "" : "s", pass->outage.text);
        warn_of_outage(message, &pass->arena);
    } else if (pass->unaudited.code != STATUS_OK) {
        const char *message = arena_printf(&pass->arena, "The devices cannot be checked: %s", pass->unaudited.text);
        warn_of_outage(message, &pass->arena);
        obsolete->still_unavailable = true;
    }
    atomic_store(&work_left, pending > 0 || obsolete->still_unavailable);
    return STATUS_OK;
}

static int run_pass(struct pass *pass, bool reviews, struct error *err)
{
    struct obsolete obsolete = {.arena = &pass->arena};
    if (maas_configured() && ((reviews && maas__review_instances(err) != STATUS_OK) ||
                              audit_rows(pass, err) != STATUS_OK || apply_rows(pass, &obsolete, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return update_warnings(&obsolete, reviews, err);
}

static void run_job(void)
{
    struct error err = ERROR_INIT;
    struct pass pass = {.outage = ERROR_INIT};
    const bool reviews = atomic_exchange(&review_due, false);
    pass.retries_refusals = reviews || was_unavailable || time_mono_ms() - refusals_retried_ms >= REFUSED_RETRY_MS;
    atomic_store(&work_left, false);
    arena_init(&pass.arena);
    maas_client_init_leading(&pass.client);
    if (run_pass(&pass, reviews, &err) != STATUS_OK) {
        log_info("maas.queue", "error=\"%s\"", err.text);
        scheduler_fail(&err);
        atomic_store(&work_left, true);
        if (reviews) {
            atomic_store(&review_due, true);
        }
    }
    was_unavailable = pass.outage.code != STATUS_OK;
    if (pass.retries_refusals) {
        refusals_retried_ms = time_mono_ms();
    }
    maas_client_clear(&pass.client);
    arena_clear(&pass.arena);
}

/* A pass reads all rows, so there is at most one a second however often they change. */
static bool job_is_due(int64_t elapsed_ms)
{
    enum { PAUSE_MS = 1000 };
    static uint64_t reviewed_term; /* of the controller thread, like the next */
    static int64_t audited_s;
    const int64_t now_s = time_unix_ns() / INT64_C(1000000000);
    const uint64_t term = daemon_term(the_daemon);
    if (elapsed_ms < PAUSE_MS) {
        return false;
    }
    if (term != reviewed_term) {
        reviewed_term = term;
        atomic_store(&review_due, true);
        audited_s = 0;
    }
    const bool configured = maas_configured();
    if (!configured) {
        audited_s = 0;
    } else if (llabs(now_s - audited_s) >= AUDIT_INTERVAL_S) {
        audited_s = now_s;
        maas__queue_audit();
    }
    const bool changed = atomic_exchange(&rows_changed, false) && configured;
    return changed || atomic_load(&review_due) || (atomic_load(&work_left) && elapsed_ms >= RETRY_MS);
}

static void on_rows_changed(void)
{
    atomic_store(&rows_changed, true);
}

void maas__queue_review(void)
{
    atomic_store(&review_due, true);
}

void maas__queue_audit(void)
{
    atomic_store(&audit_due, true);
    atomic_store(&rows_changed, true);
}

void maas__queue_bind(void)
{
    static const char *const row_tables[] = {"maas_devices", "maas_machines", "instances", NULL};
    static const char *const key_tables[] = {"networks_config", "maas_inactive_keys", NULL};
    static const struct table_watch rows = {row_tables, on_rows_changed}, keys = {key_tables, maas__queue_review};
    static const struct scheduler_job job = {.name = "maas queue", .is_due = job_is_due, .run = run_job};
    table_watch_add(&rows);
    table_watch_add(&keys);
    scheduler_add(&job);
}
