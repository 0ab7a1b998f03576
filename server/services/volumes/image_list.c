/* See image_list.h. A host unpacks an image when it creates the first instance from it, and no row records that. */
#include "image_list.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/project.h"
#include "server/model/storage/volume_kinds.h"
#include "server/model/storage/xfs_pools.h"
#include "server/services/pools/pools.h"
#include <string.h>

enum { LIST_MS = 3000 };

struct image_search {
    const struct volume_filter *filter;
    struct arena *arena;
    struct volume *members; /* one per member that has the pool, with the fields that its volumes share */
    Covey__Internal__V1__PoolSpec **pools;
    size_t member_count;
    const char **images;
    int64_t *made_ns;
    size_t image_count;
};

static int read_images(struct sql *sql, struct image_search *in, int64_t project, struct error *err)
{
    struct sql_stmt *s =
        sql_query(sql,
                  "SELECT fingerprint, upload_date FROM images WHERE project_id = ?1 AND (?2 IS NULL OR"
                  " fingerprint = ?2) ORDER BY fingerprint",
                  "is", project, in->filter->name);
    while (sql_next(s)) {
        in->images = arena_grow(in->arena, in->images, in->image_count, sizeof *in->images);
        in->made_ns = arena_grow(in->arena, in->made_ns, in->image_count, sizeof *in->made_ns);
        in->made_ns[in->image_count] = sql_int(s, 1);
        in->images[in->image_count++] = arena_strdup(in->arena, sql_text(s, 0));
    }
    return sql_done(s, err);
}

static int read_places(struct sql *sql, void *ud, struct error *err)
{
    struct image_search *in = ud;
    struct phased_row pool = {0};
    int64_t project = 0;
    in->member_count = in->image_count = 0;
    if (phased_load(sql, &pool_kind, in->filter->pool, &pool, in->arena, err) != STATUS_OK ||
        project_using(sql, in->filter->project, "features.images", &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct settings shared = {0};
    if (phased_load_config(sql, &pool_kind, pool.id, 0, &shared, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_directory = str_eq(pool.type, "dir") && settings_get(&shared, POOL_FILE_SYSTEM) == NULL;
    if (is_directory || pool_driver_concurrent(pool.type)) { /* these keep no unpacked images */
        return STATUS_OK;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT n.id, n.name FROM storage_pools_nodes p JOIN nodes n ON n.id = p.node_id"
                                   " WHERE p.storage_pool_id = ?1 AND (?2 = 0 OR n.id = ?2) ORDER BY n.name",
                                   "ii", pool.id, (int64_t)in->filter->member);
    while (sql_next(s)) {
        in->members = arena_grow(in->arena, in->members, in->member_count, sizeof *in->members);
        in->members[in->member_count++] = (struct volume){.pool_id = pool.id,
                                                          .project_id = project,
                                                          .pool = in->filter->pool,
                                                          .project = in->filter->project,
                                                          .description = "",
                                                          .member = (uint64_t)sql_int(s, 0),
                                                          .member_name = arena_strdup(in->arena, sql_text(s, 1))};
    }
    int status = sql_done(s, err);
    in->pools = arena_alloc(in->arena, (in->member_count + 1) * sizeof(void *));
    for (size_t i = 0; i < in->member_count && status == STATUS_OK; i++) {
        status = pool_spec_of(sql, pool.id, in->members[i].member, &in->pools[i], in->arena, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    return read_images(sql, in, project, err);
}

static bool lists_image(const Covey__Internal__V1__ListVolumesResponse *there, const char *fingerprint)
{
    for (size_t i = 0; i < there->n_volumes; i++) {
        if ((int)there->volumes[i]->kind == VOLUME_IMAGE && str_eq(there->volumes[i]->id, fingerprint)) {
            return true;
        }
    }
    return false;
}

int volumes_of_images(const struct volume_filter *filter, struct arena *arena, struct volume **out, size_t *count,
                      struct error *err)
{
    struct image_search in = {.filter = filter, .arena = arena};
    *out = NULL;
    *count = 0;
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_places, &in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct agent_list_volumes_question *questions = arena_alloc(arena, (in.member_count + 1) * sizeof *questions);
    for (size_t i = 0; i < in.member_count; i++) {
        questions[i] = (struct agent_list_volumes_question){.member = in.members[i].member, .request = in.pools[i]};
    }
    agent_list_volumes_each(to_agents(arena, LIST_MS), questions, in.image_count > 0 ? in.member_count : 0);
    for (size_t i = 0; i < in.member_count; i++) {
        for (size_t k = 0; questions[i].answer != NULL && k < in.image_count; k++) {
            if (lists_image(questions[i].answer, in.images[k])) {
                *out = arena_grow(arena, *out, *count, sizeof **out);
                (*out)[*count] = in.members[i];
                (*out)[*count].created_ns = in.made_ns[k];
                (*out)[(*count)++].name = in.images[k];
            }
        }
    }
    return STATUS_OK;
}
