/* Volumes from member to member: the target asks the source itself, so no byte passes the leader. */
#include "bring.h"

#include "server/cluster/members.h"

enum { BRING_MS = 24 * 3600 * 1000 };

int volume_way_find(struct sql *sql, uint64_t from, uint64_t to, struct arena *arena, struct volume_way *out,
                    struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT address, name FROM nodes WHERE id = ?1", "i", (int64_t)from);
    *out = (struct volume_way){.from = from, .to = to, .address = "", .name = ""};
    if (sql_next(s)) {
        out->address = arena_strdup(arena, sql_text(s, 0));
        out->name = arena_strdup(arena, sql_text(s, 1));
    }
    return sql_done(s, err);
}

int volume_way_check(const struct volume_way *way, struct error *err)
{
    return member_online(the_daemon, way->from)
               ? STATUS_OK
               : error_set(err, STATUS_UNAVAILABLE, "Cluster member %s is offline", way->name);
}

int volume_bring(const struct volume_way *way, Covey__Internal__V1__VolumeSpec *source,
                 Covey__Internal__V1__VolumeSpec *target, struct arena *arena, struct error *err)
{
    return volume_bring_like(way, source, target, NULL, arena, err);
}

int volume_bring_like(const struct volume_way *way, Covey__Internal__V1__VolumeSpec *source,
                      Covey__Internal__V1__VolumeSpec *target, Covey__Internal__V1__VolumeSpec *like,
                      struct arena *arena, struct error *err)
{
    ProtobufCMessage *answer = NULL;
    if (way->from == way->to) {
        Covey__Internal__V1__CopyVolumeRequest request = COVEY__INTERNAL__V1__COPY_VOLUME_REQUEST__INIT;
        request.source = source;
        request.target = target;
        return agent_call_leading(the_daemon, way->to, "CopyVolume", &request.base, &answer, arena, BRING_MS, err);
    }
    if (volume_way_check(way, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__Internal__V1__PullVolumeRequest request = COVEY__INTERNAL__V1__PULL_VOLUME_REQUEST__INIT;
    request.source = source;
    request.target = target;
    request.address = (char *)way->address;
    request.like = like;
    return agent_call_leading(the_daemon, way->to, "PullVolume", &request.base, &answer, arena, BRING_MS, err);
}
