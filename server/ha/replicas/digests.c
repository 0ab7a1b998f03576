/* The digests of what a replica was made from; see verify.h. */
#include "verify.h"

#include "send_volumes.h"
#include "server/cluster/agents.h"
#include "server/services/transfer/route.h"
#include "server/services/volumes/replica_rows.h"

typedef Covey__Internal__V1__VolumeSpec VolumeSpec;

int replica_digest(struct op *op, uint64_t member, const VolumeSpec *volume, const char **digest, struct error *err)
{
    Covey__Internal__V1__VolumeDigest *answer = NULL;
    if (agent_digest_volume(to_agent_until_cancelled(op, member, TRANSFER_MS), volume, &answer, err) != STATUS_OK) {
        return (int)err->code;
    }
    *digest = answer->digest;
    return STATUS_OK;
}

/* Only a replica with a fingerprint gets new dates without being sent. */
int replica_digest_find(struct sql *sql, const struct replica *replica, const VolumeSpec *volume, int64_t of,
                        const char **digest, struct arena *arena, struct error *err)
{
    const bool may_be_earlier = !str_empty(replica->fingerprint) && !replica_keeps_base(volume->pool);
    struct sql_stmt *row = sql_query(sql,
                                     "SELECT digest FROM instances_replicas_digests WHERE instance_id = ?1"
                                     " AND storage_volume_id = ?2 AND (taken_date = ?3 OR (?4 AND taken_date < ?3))"
                                     " ORDER BY taken_date DESC LIMIT 1",
                                     "iiio", replica->instance, of, replica->taken_ns, may_be_earlier);
    *digest = sql_next(row) ? arena_strdup(arena, sql_text(row, 0)) : NULL;
    return sql_done(row, err);
}

struct record {
    int64_t instance, taken_ns, volume;
    const char *digest;
    bool keeps_all;
};

/* Keeps the earlier digests that replica_digest_find() returns for an existing replica. Without a new digest, they
 * would pass for that of the new replica too. */
static int write_record(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct record *in = ud;
    if (sql_exec(sql, err,
                 "DELETE FROM instances_replicas_digests WHERE instance_id = ?1 AND CASE"
                 " WHEN storage_volume_id = ?3 AND (taken_date = ?2 OR ?4 = '') THEN 1 WHEN taken_date = ?2 THEN 0"
                 " ELSE NOT ?5 AND taken_date NOT IN (SELECT max(d.taken_date) FROM instances_replicas r"
                 " JOIN instances_replicas_digests d ON d.instance_id = ?1 AND d.taken_date <= r.taken_date"
                 " WHERE r.instance_id = ?1 AND r.snapshot_id = 0 GROUP BY r.id) END",
                 "iiiso", in->instance, in->taken_ns, in->volume, in->digest, in->keeps_all) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err,
                    "INSERT INTO instances_replicas_digests (instance_id, taken_date, storage_volume_id, digest)"
                    " SELECT id, ?2, ?3, ?4 FROM instances WHERE id = ?1 AND ?4 <> ''",
                    "iiis", in->instance, in->taken_ns, in->volume, in->digest);
}

static void record_digest(uint64_t member, const VolumeSpec *source, struct record record, struct op *op)
{
    struct error err = ERROR_INIT;
    if (replica_keeps_base(source->pool)) {
        return;
    }
    if (replica_digest(op, member, source, &record.digest, &err) != STATUS_OK) {
        if (err.code == STATUS_CANCELLED) { /* the earlier replicas stay, and keep their digests */
            return;
        }
        log_warn("replicas.digest", "volume=%s error=\"%s\"", source->id, err.text);
        err = (struct error)ERROR_INIT;
        record.digest = "";
    }
    if (daemon_write(the_daemon, NULL, write_record, &record, NULL, NULL, NULL, &err) != STATUS_OK) {
        log_warn("replicas.digest", "volume=%s error=\"%s\"", source->id, err.text);
    }
}

void replica_digests_record(uint64_t member, const VolumeSpec *root, const struct sent_volumes *volumes,
                            int64_t taken_ns)
{
    struct record record = {.instance = volumes->instance, .taken_ns = taken_ns, .keeps_all = volumes->keeps_digests};
    record_digest(member, root, record, volumes->op);
    for (size_t i = 0; i < volumes->count; i++) {
        record.volume = volumes->items[i].volume->id;
        record_digest(member, volumes->items[i].source, record, volumes->op);
    }
}
