/* The reconciler's thread, which works off the marks, and the functions that wait for it; see ovn.h. The thread exists
 * only while a mark is due, and is the only one that writes the rows of networks. */
#include "ovn.h"

#include "marks.h"
#include "reconcile.h"
#include "server/agent/system/conditions.h"
#include "server/core/base/background_task.h"
#include "server/core/base/rehearsal.h"
#include "server/core/warnings/warnings.h"

enum {
    AUDIT_MS = 10 * 60 * 1000, /* between two comparisons of all networks */
    WAIT_MS = 2 * OVSDB_REQUEST_MS_MAX,
    REPEATS_MAX = 3,           /* of a job whose connection ends, as when a clustered database loses its leader */
    REPEAT_MS_MAX = 30 * 1000, /* from the start of the job until that of its last repetition */
    BRIEF_WAIT_MS = 10 * 1000,
    WAIT_IN_OUTAGE_MS = 1000, /* long enough to notice that OVN is back, short enough not to hold up an evacuation */
    WAIT_SLICE_MS = 250,      /* a waiter notices a lost leadership this late */
};

static struct {
    pthread_mutex_t lock; /* protects the rest; never held during a call */
    pthread_cond_t progress;
    struct ovn_marks marks;
    uint64_t term, view_revision;
    uint64_t leadership; /* counts the times that this member has become leader */
    int64_t audit_ms;
    bool uncommitted; /* the transaction that set a mark may still be open */
    bool outage;      /* the last attempt to reach OVN has failed */
} queue = {.lock = PTHREAD_MUTEX_INITIALIZER, .progress = PTHREAD_COND_INITIALIZER};

/* What the thread remembers within one leadership. */
static struct memory {
    uint64_t leadership;
    char settings[65], gateways[65]; /* digests of what the rows were last compared with */
    bool reported;                   /* the warning is known to say `warning`, or to be resolved if that is empty */
    char warning[ERROR_TEXT_MAX];
    char old_schema[OVSDB_VERSION_BYTES]; /* see ovn_find_old_schema() */
    struct ovn_lineage lineage;           /* at the last probe, or the start of the last complete comparison */
} memory;

struct mark_job {
    struct ovn_mark mark;
    struct ovn_session *session;
    struct arena arena;
    struct ovn_usage usage;
    struct ovn_ids networks; /* to be marked next */
    struct buf gateways;
    bool other_type; /* the mark names a network that exists and is no OVN network */
};

/* ---- one mark ---- */

static int list_networks(struct sql *sql, struct mark_job *job, struct error *err)
{
    const struct ovn_mark *mark = &job->mark;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT id FROM networks WHERE type = ?1 AND (?2 = 0 OR project_id = ?2) AND (?3 = 0 OR EXISTS"
                  " (SELECT 1 FROM networks_config WHERE network_id = networks.id AND key = 'network'"
                  " AND value = (SELECT name FROM networks WHERE id = ?3)))",
                  "iii", (int64_t)NETWORK_OVN, mark->kind == MARK_PROJECT ? mark->id : 0,
                  mark->kind == MARK_UPLINK ? mark->id : 0);
    while (sql_next(rows)) {
        ovn_ids_add(&job->networks, sql_int(rows, 0), &job->arena);
    }
    return sql_done(rows, err);
}

static int read_job(struct sql *sql, void *ud, struct error *err)
{
    struct mark_job *job = ud;
    const int status = ovn_usage_load(sql, &job->usage, err);
    if (status != STATUS_OK || (!job->usage.has_networks && !job->usage.recorded) || job->mark.kind == MARK_PROBE) {
        return status;
    }
    if (job->mark.kind == MARK_NETWORK) {
        struct sql_stmt *row = sql_query(sql, "SELECT 1 FROM networks WHERE id = ?1 AND type <> ?2", "ii", job->mark.id,
                                         (int64_t)NETWORK_OVN);
        job->other_type = sql_next(row);
        return sql_done(row, err);
    }
    struct ovn_gateway *gateways = NULL;
    size_t count = 0;
    if (ovn_gateways_load(sql, &job->arena, &gateways, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        buf_printf(&job->gateways, "%" PRIu64 " %d %s\n", gateways[i].member, gateways[i].preferred,
                   gateways[i].chassis);
    }
    return list_networks(sql, job, err);
}

static void add_mark(struct ovn_mark mark)
{
    pthread_mutex_lock(&queue.lock);
    ovn_marks_add(&queue.marks, mark);
    pthread_mutex_unlock(&queue.lock);
}

/* Returns whether the text differs from the last one. */
static bool update_digest(char digest[65], const char *text)
{
    char now[65];
    sha256_hex(text, strlen(text), now);
    const bool changed = !str_eq(digest, now);
    memcpy(digest, now, sizeof now);
    return changed;
}

/* The first comparison of a term finds every difference, so the networks are marked only for later changes. */
static void resolve_cluster(struct mark_job *job)
{
    const struct ovsdb_target target = ovn_northbound(&job->arena);
    const bool first = memory.settings[0] == '\0';
    const char *settings = arena_printf(&job->arena, "%s\n%s\n%s\n%s", target.addresses, target.ca_cert,
                                        target.client_cert, target.client_key);
    if (update_digest(memory.settings, settings)) {
        ovn_session_close(job->session);
        add_mark((struct ovn_mark){.kind = MARK_AUDIT, .since = job->mark.since, .routine = first});
    }
    if (!update_digest(memory.gateways, job->gateways.len > 0 ? job->gateways.data : "") || first) {
        job->networks.count = 0;
    }
}

/* The rows of nodes_ovn tell the next leader to look for rows in OVN, even if no OVN network is left. */
static int write_record(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT OR IGNORE INTO nodes_ovn (node_id, chassis, southbound) SELECT id, '', '' FROM nodes", "");
}

static int compare_network(struct mark_job *job, struct error *err)
{
    const struct ovn_mark *mark = &job->mark;
    struct ovn_session *session = job->session;
    pthread_mutex_lock(&queue.lock);
    const size_t backlog = ovn_marks_backlog(&queue.marks, time_mono_ms());
    pthread_mutex_unlock(&queue.lock);
    if (backlog >= OVN_INVENTORY_NETWORKS_MIN && mark->nic_count == 0 && !session->inventory.complete &&
        ovn_take_inventory(session, job->usage.cluster, &job->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct ovn_scope scope = {job->usage.cluster, mark->id, mark->nics, mark->nic_count};
    const int status = ovn_reconcile(session, scope, &job->networks, &job->arena, err);
    if (backlog == 0) {
        ovn_inventory_clear(&session->inventory);
    }
    return status;
}

/* Adds the networks of which OVN has rows. */
static int resolve_audit(struct mark_job *job, struct error *err)
{
    if (ovn_read_lineage(job->session, &memory.lineage, &job->arena, err) != STATUS_OK ||
        ovn_take_inventory(job->session, job->usage.cluster, &job->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct ovn_inventory *inventory = &job->session->inventory;
    for (size_t i = 0; i < inventory->count; i++) {
        if (i == 0 || inventory->rows[i].network != inventory->rows[i - 1].network) {
            ovn_ids_add(&job->networks, inventory->rows[i].network, &job->arena);
        }
    }
    return STATUS_OK;
}

/* A database that is back may have been restored from a backup. It can also have been replaced between two probes. */
static int probe_database(struct mark_job *job, struct error *err)
{
    if (!job->usage.has_networks) {
        return STATUS_OK;
    }
    const struct ovn_lineage last = memory.lineage;
    if (ovn_find_old_schema(job->session, memory.old_schema, &job->arena, err) != STATUS_OK ||
        ovn_read_lineage(job->session, &memory.lineage, &job->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_other = last.row[0] != '\0' && !str_eq(memory.lineage.row, last.row);
    if (job->mark.failure != NULL || is_other || memory.lineage.number < last.number) {
        add_mark((struct ovn_mark){.kind = MARK_AUDIT, .routine = true});
    }
    return STATUS_OK;
}

static int run_job(struct mark_job *job, struct error *err)
{
    if (daemon_read(the_daemon, DB_LOCAL, read_job, job, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if ((!job->usage.has_networks && !job->usage.recorded) || job->other_type) {
        return STATUS_OK;
    }
    if (!job->usage.recorded &&
        daemon_write(the_daemon, NULL, write_record, NULL, NULL, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct ovn_mark *mark = &job->mark;
    if (mark->nic_count == 0 && !mark->routine) {
        ovn_gateways_check();
    }
    if (mark->kind == MARK_NETWORK) {
        return compare_network(job, err);
    }
    if (mark->kind == MARK_PROBE) {
        return probe_database(job, err);
    }
    if (mark->kind == MARK_CLUSTER) {
        resolve_cluster(job);
    }
    return mark->kind == MARK_AUDIT ? resolve_audit(job, err) : STATUS_OK;
}

/* The fence makes it safe to compare again after a transaction whose outcome is unknown. */
static int run_job_repeatedly(struct mark_job *job, struct error *err)
{
    struct ovn_session *session = job->session;
    const int64_t end_ms = time_mono_ms() + REPEAT_MS_MAX;
    for (session->repeats = 0;; session->repeats++) {
        session->interrupted = false;
        const int status = run_job(job, err);
        if (!session->interrupted || session->repeats == REPEATS_MAX || time_mono_ms() >= end_ms ||
            !background_pause(0)) {
            return status;
        }
        log_info("ovn.reconnect", "error=\"%s\"", err->text);
        *err = (struct error)ERROR_INIT;
    }
}

static int write_nothing(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return STATUS_OK;
}

static void work_on(struct ovn_mark mark, bool uncommitted, struct ovn_session *session)
{
    struct mark_job job = {.mark = mark, .session = session};
    struct error err = ERROR_INIT;
    arena_init(&job.arena);
    session->unreachable = false;
    /* Writes are answered in order, so an empty one waits for the commit of those before it. */
    const bool committed =
        !uncommitted || daemon_write(the_daemon, NULL, write_nothing, NULL, NULL, NULL, NULL, &err) == STATUS_OK;
    const int status = committed ? run_job_repeatedly(&job, &err) : (int)err.code;
    /* A peer may have to follow even after a failure, since the transaction may have been committed. */
    for (size_t i = 0; i < job.networks.count && (status == STATUS_OK || session->unreachable); i++) {
        add_mark((struct ovn_mark){
            .kind = MARK_NETWORK, .id = job.networks.items[i], .routine = mark.routine, .since = mark.since});
    }
    pthread_mutex_lock(&queue.lock);
    queue.uncommitted = queue.uncommitted || !committed;
    if (queue.outage && session->db != NULL && mark.kind != MARK_PROBE) { /* A failed probe need not wait any longer. */
        ovn_marks_add(&queue.marks, (struct ovn_mark){.kind = MARK_PROBE});
    }
    queue.outage = session->unreachable || (queue.outage && session->db == NULL);
    ovn_marks_finish(&queue.marks, status != STATUS_OK ? err.text : NULL, session->unreachable, time_mono_ms());
    pthread_cond_broadcast(&queue.progress);
    pthread_mutex_unlock(&queue.lock);
    buf_free(&job.gateways);
    arena_clear(&job.arena);
}

/* ---- when no mark is due ---- */

struct report {
    char failure[ERROR_TEXT_MAX];
    struct ovn_usage usage;
    bool warned; /* the warning exists; a user may have deleted it */
};

static int read_report(struct sql *sql, void *ud, struct error *err)
{
    struct report *report = ud;
    if (ovn_usage_load(sql, &report->usage, err) != STATUS_OK) {
        return (int)err->code;
    }
    return warning_active(sql, &(struct warning){.kind = WARNING_OVN_UNREACHABLE}, &report->warned, err);
}

static int write_report(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct report *report = ud;
    const struct warning warning = {.kind = WARNING_OVN_UNREACHABLE, .message = report->failure};
    if (report->failure[0] != '\0') {
        return warning_raise(sql, &warning, time_unix_ns(), err);
    }
    if (warning_resolve(sql, &warning, time_unix_ns(), err) != STATUS_OK) {
        return (int)err->code;
    }
    /* Without networks and marks, OVN has nothing of this cluster. A member keeps its row until it is disconnected. */
    pthread_mutex_lock(&queue.lock);
    const bool idle = queue.marks.count == 0;
    pthread_mutex_unlock(&queue.lock);
    return !idle ? STATUS_OK
                 : sql_exec(sql, err,
                            "DELETE FROM nodes_ovn WHERE state = ?1"
                            " AND NOT EXISTS (SELECT 1 FROM networks WHERE type = ?2)",
                            "ii", (int64_t)CHASSIS_IDLE, (int64_t)NETWORK_OVN);
}

static void report_version(bool has_networks)
{
    char cause[ERROR_TEXT_MAX];
    snprintf(cause, sizeof cause,
             "OVN's northbound schema is %s, but OVN 23.03 with schema 7.0.0 or later is required: forwards and load "
             "balancers may be unreachable",
             memory.old_schema);
    const struct condition old = {.kind = WARNING_OVN_VERSION, .by_leader = true, .cause = cause};
    conditions_replace(old.kind, true, &old, has_networks && memory.old_schema[0] != '\0');
}

static void report_state(void)
{
    struct report report = {0};
    pthread_mutex_lock(&queue.lock);
    const char *failure = ovn_marks_failure(&queue.marks);
    snprintf(report.failure, sizeof report.failure, "%s", failure != NULL ? failure : "");
    pthread_mutex_unlock(&queue.lock);
    if (daemon_read(the_daemon, DB_LOCAL, read_report, &report, NULL, ERROR_IGNORED) != STATUS_OK) {
        return;
    }
    report_version(report.usage.has_networks);
    if (!report.usage.has_networks && !report.usage.recorded) {
        return;
    }
    const bool changed =
        !memory.reported || !str_eq(memory.warning, report.failure) || (report.failure[0] != '\0' && !report.warned);
    if (changed && report.failure[0] != '\0') {
        log_warn("ovn.failure", "error=\"%s\"", report.failure);
    }
    if (changed || (!report.usage.has_networks && report.failure[0] == '\0')) {
        /* After a failure the next round writes it again. */
        memory.reported =
            daemon_write(the_daemon, NULL, write_report, &report, NULL, NULL, NULL, ERROR_IGNORED) == STATUS_OK;
        memcpy(memory.warning, report.failure, sizeof memory.warning);
    }
}

/* ---- the thread ---- */

/* Takes the lock. Returns whether this member leads. A new leader compares everything. */
static bool lock_queue(void)
{
    const uint64_t term = daemon_leading_term(the_daemon);
    pthread_mutex_lock(&queue.lock);
    if (term != 0 && term != queue.term) {
        queue.term = term;
        queue.leadership++;
        queue.audit_ms = time_mono_ms() + AUDIT_MS;
        queue.outage = false;
        ovn_marks_add(&queue.marks, (struct ovn_mark){.kind = MARK_CLUSTER, .since = 1}); /* before every waiter */
    }
    return term != 0;
}

/* Works until no mark is due. A mark that has failed becomes due again later. */
static int64_t work_off_marks(void *ud)
{
    struct ovn_session session = {0};
    for (bool reported = false;;) {
        const bool wanted = background_pause(0);
        const bool leads = lock_queue() && wanted;
        if (memory.leadership != queue.leadership) {
            memory = (struct memory){.leadership = queue.leadership};
        }
        const bool taken = leads && ovn_marks_take(&queue.marks, time_mono_ms());
        const struct ovn_mark mark = queue.marks.running;
        const bool uncommitted = taken && queue.uncommitted;
        queue.uncommitted = queue.uncommitted && !taken;
        const bool ends = !taken && (!leads || reported);
        pthread_mutex_unlock(&queue.lock);
        if (ends) {
            ovn_session_close(&session);
            return BACKGROUND_DONE;
        }
        if (taken) {
            work_on(mark, uncommitted, &session);
        } else {
            report_state();
        }
        reported = !taken;
    }
}

/* The caller holds the lock. If no thread can be started, the next tick tries again. */
static void wake_worker(void)
{
    static struct background_task task = {.name = "ovn", .run = work_off_marks};
    if (ovn_marks_due(&queue.marks, time_mono_ms())) {
        background_task_request(&task);
    }
}

/* ---- marks ---- */

/* It runs on the database's executor, so it does not ask for the term. A new term compares everything anyway. */
static void mark_change(struct ovn_mark mark)
{
    if (rehearsal_active()) {
        return;
    }
    pthread_mutex_lock(&queue.lock);
    ovn_marks_add(&queue.marks, mark);
    queue.uncommitted = true;
    wake_worker();
    pthread_mutex_unlock(&queue.lock);
}

void ovn_network_changed(int64_t network)
{
    mark_change((struct ovn_mark){.kind = MARK_NETWORK, .id = network});
}

void ovn_nic_changed(int64_t network, int64_t address_row)
{
    mark_change((struct ovn_mark){.kind = MARK_NETWORK, .id = network, .nics = {address_row}, .nic_count = 1});
}

void ovn_acls_changed(int64_t project)
{
    mark_change((struct ovn_mark){.kind = MARK_PROJECT, .id = project});
}

void ovn_uplink_changed(int64_t uplink)
{
    mark_change((struct ovn_mark){.kind = MARK_UPLINK, .id = uplink});
}

void ovn_cluster_changed(void)
{
    mark_change((struct ovn_mark){.kind = MARK_CLUSTER});
}

void ovn_probe(void)
{
    pthread_mutex_lock(&queue.lock);
    ovn_marks_add(&queue.marks, (struct ovn_mark){.kind = MARK_PROBE, .routine = true});
    wake_worker();
    pthread_mutex_unlock(&queue.lock);
}

/* ---- waiting ---- */

/* The caller holds the lock. UNKNOWN while the wait goes on. */
static int wait_outcome(int64_t network, uint64_t ticket, bool timed_out, struct error *err)
{
    const char *failure = NULL;
    if (!ovn_marks_await(&queue.marks, network, ticket, &failure)) {
        return STATUS_OK;
    }
    wake_worker();
    if (failure != NULL) {
        return error_set(err, STATUS_UNAVAILABLE, "Failed to update OVN: %s", failure);
    }
    if (timed_out) {
        return error_set(err, STATUS_UNAVAILABLE, "Failed to update OVN: The northbound database does not respond");
    }
    return STATUS_UNKNOWN;
}

static int wait_for_marks(int64_t network, int64_t limit_ms, struct error *err)
{
    const int64_t start_ms = time_mono_ms();
    uint64_t ticket = 0;
    int status = STATUS_UNKNOWN;
    while (status == STATUS_UNKNOWN) {
        const bool wanted = background_pause(0);
        if (!lock_queue() || !wanted) {
            pthread_mutex_unlock(&queue.lock);
            return error_not_leader(err, daemon_leader_id(the_daemon));
        }
        ticket = ticket != 0 ? ticket : ++queue.marks.events;
        const bool timed_out = time_mono_ms() - start_ms >= (queue.outage ? WAIT_IN_OUTAGE_MS : limit_ms);
        status = wait_outcome(network, ticket, timed_out, err);
        if (status == STATUS_UNKNOWN) {
            struct timespec until;
            time_deadline(&until, WAIT_SLICE_MS);
            pthread_cond_clockwait(&queue.progress, &queue.lock, CLOCK_MONOTONIC, &until);
        }
        pthread_mutex_unlock(&queue.lock);
    }
    return status;
}

int ovn_wait(int64_t network, struct error *err)
{
    return wait_for_marks(network, WAIT_MS, err);
}

int ovn_wait_briefly(int64_t network, struct error *err)
{
    return wait_for_marks(network, BRIEF_WAIT_MS, err);
}

int ovn_check_available(struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const struct ovsdb_target target = ovn_northbound(&arena);
    struct ovsdb *db = NULL;
    const int status = ovsdb_connect(&target, &db, err);
    ovsdb_close(db);
    arena_clear(&arena);
    if (status != STATUS_OK) {
        return error_prefix(err, "OVN's northbound database is not available (install ovn-central, and set "
                                 "network.ovn.northbound_connection)");
    }
    pthread_mutex_lock(&queue.lock);
    queue.outage = false;
    pthread_mutex_unlock(&queue.lock);
    return STATUS_OK;
}

/* ---- hooks ---- */

static void tick(struct daemon *daemon, bool serves)
{
    if (!serves) {
        return;
    }
    const struct view *view = view_get();
    const uint64_t revision = view->message->revision;
    view_unref(view);
    lock_queue();
    if (revision != queue.view_revision) {
        queue.view_revision = revision;
        ovn_marks_add(&queue.marks, (struct ovn_mark){.kind = MARK_CLUSTER});
    }
    if (time_mono_ms() >= queue.audit_ms) {
        queue.audit_ms = time_mono_ms() + AUDIT_MS;
        ovn_marks_add(&queue.marks, (struct ovn_mark){.kind = MARK_AUDIT, .routine = true});
    }
    wake_worker();
    pthread_mutex_unlock(&queue.lock);
    ovn_gateways_tick();
}

/* A server that has joined a cluster may lead again in a term of the same number. */
static int lead(struct daemon *daemon, struct error *err)
{
    pthread_mutex_lock(&queue.lock);
    queue.term = 0;
    pthread_mutex_unlock(&queue.lock);
    return STATUS_OK;
}

const struct noun ovn_noun = {.lead = lead, .tick = tick};
