/* See content_change.h. */
#include "content_change.h"

#include "replica_parts.h"
#include "replica_rows.h"
#include "server/core/base/cluster_calls.h"
#include "unused_failover.h"
#include "volumes.h"

typedef Covey__Internal__V1__RecordChangeRequest RecordChangeRequest;

int content_change_load(struct sql *sql, int64_t instance, int64_t *changed_ns, struct error *err)
{
    return sql_get_int(sql, changed_ns, err,
                       "SELECT coalesce(max(changed_date), 0) FROM instances_content_changes WHERE instance_id = ?1",
                       "i", instance);
}

/* ---- marking ---- */

/* One walk over the affected instances. A read finds out whether it is worth a write. */
struct marking {
    bool writes;
    bool found;           /* an instance needs the mark */
    const char *attacher; /* the UUID of an instance that attaches a volume, or NULL */
};

enum which_instances { ANY_INSTANCE, STOPPED_INSTANCE };

/* The key counts even without rows, because the first update may be under way. A planned shutdown stops instances
 * without changing their desired state. */
static int needs_mark(struct sql *sql, int64_t instance, enum which_instances which, bool *needs, struct error *err)
{
    static const char query[] =
        "SELECT count(*) FROM instances i WHERE id = ?1"
        " AND (?2 OR power IN ('off', 'stopping', 'stopped', 'failed')"
        " OR EXISTS (SELECT 1 FROM nodes_shutdowns s WHERE s.node_id = i.node_id))"
        " AND (EXISTS (SELECT 1 FROM instances_replicas WHERE instance_id = ?1)"
        " OR EXISTS (SELECT 1 FROM instances_config WHERE instance_id = ?1 AND key = 'replica.members')"
        " OR EXISTS (SELECT 1 FROM instances_profiles p JOIN profiles_config c ON c.profile_id = p.profile_id"
        " WHERE p.instance_id = ?1 AND c.key = 'replica.members'))";
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, query, "ii", instance, (int64_t)(which == ANY_INSTANCE)) != STATUS_OK) {
        return (int)err->code;
    }
    *needs = count > 0;
    return STATUS_OK;
}

/* The date grows and follows all replicas even if the clock was set back. */
static int store_mark(struct sql *sql, int64_t instance, struct error *err)
{
    return sql_exec(sql, err,
                    "INSERT INTO instances_content_changes (instance_id, changed_date)"
                    " SELECT ?1, max(?2, coalesce(max(taken_date), 0) + 1) FROM instances_replicas"
                    " WHERE instance_id = ?1 ON CONFLICT (instance_id)"
                    " DO UPDATE SET changed_date = max(excluded.changed_date, changed_date + 1)",
                    "ii", instance, time_unix_ns());
}

static int mark_instance(struct sql *sql, struct marking *marking, int64_t instance, enum which_instances which,
                         struct error *err)
{
    bool needs = false;
    if (needs_mark(sql, instance, which, &needs, err) != STATUS_OK) {
        return (int)err->code;
    }
    marking->found = marking->found || needs;
    return needs && marking->writes ? store_mark(sql, instance, err) : STATUS_OK;
}

static int end_unused_failover(struct sql *sql, struct marking *marking, int64_t instance, struct error *err)
{
    marking->found = marking->found || instance != 0;
    return instance != 0 && marking->writes ? unused_failover_delete(sql, instance, err) : STATUS_OK;
}

/* An instance that has failed to start after its failover should run, but its files change like a stopped one's. */
static int mark_root(struct sql *sql, struct marking *marking, int64_t instance, enum which_instances which,
                     struct error *err)
{
    int64_t unused = 0;
    if (unused_failover_find(sql, instance, &unused, err) != STATUS_OK ||
        end_unused_failover(sql, marking, unused, err) != STATUS_OK) {
        return (int)err->code;
    }
    return mark_instance(sql, marking, instance, which, err);
}

/* An instance that has detached the volume may attach it again before its next update. */
static int mark_copy_holders(struct sql *sql, struct marking *marking, int64_t volume, struct error *err)
{
    int64_t unused = 0;
    if (unused_failover_find_volume(sql, volume, marking->attacher, &unused, err) != STATUS_OK) {
        return (int)err->code;
    }
    int status = end_unused_failover(sql, marking, unused, err);
    for (int64_t instance = 0; status == STATUS_OK;) {
        status = sql_get_int(sql, &instance, err,
                             "SELECT coalesce(min(instance_id), 0) FROM instances_replicas_parts"
                             " WHERE storage_volume_id = ?1 AND instance_id > ?2",
                             "ii", volume, instance);
        if (status != STATUS_OK || instance == 0) {
            break;
        }
        status = mark_instance(sql, marking, instance, STOPPED_INSTANCE, err);
    }
    return status;
}

static int mark_volume(struct sql *sql, struct marking *marking, int64_t row, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct volume *volume = NULL;
    struct volume_user *users = NULL;
    size_t count = 0;
    if (volume_load(sql, row, &arena, &volume, err) != STATUS_OK ||
        (!volume->remote && volume_users(sql, volume, &arena, &users, &count, err) != STATUS_OK)) {
        return (int)err->code;
    }
    for (size_t i = 0; i < count; i++) {
        if (users[i].instance != 0 &&
            mark_instance(sql, marking, users[i].instance, STOPPED_INSTANCE, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return mark_copy_holders(sql, marking, row, err);
}

int content_change_mark_instance(struct sql *sql, int64_t instance, struct error *err)
{
    return mark_root(sql, &(struct marking){.writes = true}, instance, ANY_INSTANCE, err);
}

int content_change_mark_if_stopped(struct sql *sql, int64_t instance, struct error *err)
{
    return mark_root(sql, &(struct marking){.writes = true}, instance, STOPPED_INSTANCE, err);
}

int content_change_mark_volume(struct sql *sql, int64_t volume, struct error *err)
{
    return mark_volume(sql, &(struct marking){.writes = true}, volume, err);
}

/* ---- writes of their own ---- */

struct recording {
    struct marking marking;
    int64_t instance, attached_volume; /* at most one of these three is set */
    const RecordChangeRequest *report;
};

static int refuse_replaced(struct error *err)
{
    return error_set(err, STATUS_UNAVAILABLE, "The storage volume was moved or replaced meanwhile: write again");
}

static int mark_reported_instance(struct sql *sql, struct recording *in, struct error *err)
{
    int64_t instance = 0;
    if (sql_get_int(sql, &instance, err,
                    "SELECT coalesce(max(i.id), 0) FROM instances i JOIN projects p ON p.id = i.project_id"
                    " WHERE p.name = ?1 AND i.name = ?2 AND (?3 = '' OR i.volume IN ('', ?3))",
                    "sss", in->report->project, in->report->instance, in->report->root) != STATUS_OK) {
        return (int)err->code;
    }
    return instance != 0 ? mark_root(sql, &in->marking, instance, ANY_INSTANCE, err) : refuse_replaced(err);
}

/* A change of a copy that a failover has left behind must not be acknowledged. */
static int mark_reported(struct sql *sql, struct recording *in, struct error *err)
{
    const bool of_instance = !str_empty(in->report->instance);
    for (size_t i = 0; i < in->report->n_volumes; i++) {
        const Covey__Internal__V1__ChangedVolume *changed = in->report->volumes[i];
        int64_t count = 0;
        if (sql_get_int(sql, &count, err, "SELECT count(*) FROM storage_volumes WHERE id = ?1 AND volume = ?2", "is",
                        changed->row, changed->id) != STATUS_OK) {
            return (int)err->code;
        }
        if (count == 0) {
            return refuse_replaced(err);
        }
        if ((of_instance ? mark_copy_holders(sql, &in->marking, changed->row, err)
                         : mark_volume(sql, &in->marking, changed->row, err)) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return of_instance ? mark_reported_instance(sql, in, err) : STATUS_OK;
}

static int mark_recorded(struct sql *sql, void *ud, struct error *err)
{
    struct recording *in = ud;
    if (in->report != NULL) {
        return mark_reported(sql, in, err);
    }
    return in->instance != 0 ? mark_root(sql, &in->marking, in->instance, ANY_INSTANCE, err)
                             : mark_copy_holders(sql, &in->marking, in->attached_volume, err);
}

static int write_recorded(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return mark_recorded(sql, ud, err);
}

static int record(struct recording in, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, mark_recorded, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    in.marking.writes = true;
    return in.marking.found ? daemon_write(the_daemon, NULL, write_recorded, &in, NULL, NULL, NULL, err) : STATUS_OK;
}

int content_change_record_instance(int64_t instance, struct error *err)
{
    return record((struct recording){.instance = instance}, err);
}

int content_change_record_attachment(int64_t volume, const char *uuid, struct error *err)
{
    return record((struct recording){.marking.attacher = uuid, .attached_volume = volume}, err);
}

int content_change_serve(struct rpc_call *call, const RecordChangeRequest *request, Covey__V1__Empty **response,
                         struct error *err, void *ud)
{
    return record((struct recording){.report = request}, err);
}

int content_change_report(const RecordChangeRequest *change, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    ProtobufCMessage *response = NULL;
    struct error why = ERROR_INIT;
    const int status =
        ask_cluster(NULL, "covey.internal.v1.VolumeVisits", "RecordChange", &change->base, &response, &arena, &why);
    if (status == STATUS_OK) {
        return STATUS_OK;
    }
    *err = why;
    return error_prefix(err, "The change was made, but could not be recorded for the replicas");
}
