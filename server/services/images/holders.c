/* See holders.h. */
#include "holders.h"

#include "proto/core/cleanup.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/services/transfer/route.h"
#include <stdlib.h>

enum { COPY_TIMEOUT_MS = 2 * 60 * 60 * 1000 };

static int read_holders(struct sql *sql, void *ud, struct error *err)
{
    struct holders *in = ud;
    in->count = 0;
    if (sql_get_int(sql, &in->records, err, "SELECT count(*) FROM images WHERE fingerprint = ?1", "s",
                    in->fingerprint) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(sql,
                                   "SELECT DISTINCT node_id FROM images_nodes JOIN images ON images.id = image_id"
                                   " WHERE images.fingerprint = ?1 ORDER BY 1",
                                   "s", in->fingerprint);
    while (sql_next(s)) {
        if (in->count == IMAGE_HOLDERS_MAX) {
            sql_done(s, ERROR_IGNORED);
            return error_set(err, STATUS_RESOURCE_EXHAUSTED, "More than %d members hold the image", IMAGE_HOLDERS_MAX);
        }
        in->members[in->count++] = (uint64_t)sql_int(s, 0);
    }
    return sql_done(s, err);
}

int image_holders_read(const char *fingerprint, struct holders *out, struct error *err)
{
    out->fingerprint = fingerprint;
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_holders, out, NULL, err);
}

void image_members_shuffle(uint64_t *members, size_t count)
{
    for (size_t i = count; i > 1; i--) {
        uint32_t number;
        random_bytes(&number, sizeof number);
        const uint64_t last = members[i - 1];
        members[i - 1] = members[number % i];
        members[number % i] = last;
    }
}

/* Keeps the online holders, in random order. Those that may have just died come last, since each costs a timeout. */
static void keep_online(struct holders *holders)
{
    size_t online = 0, connected = 0;
    image_members_shuffle(holders->members, holders->count);
    for (size_t i = 0; i < holders->count; i++) {
        const uint64_t member = holders->members[i];
        if (!member_online(the_daemon, member)) {
            continue;
        }
        holders->members[online++] = member;
        if (member_connected(member)) {
            holders->members[online - 1] = holders->members[connected];
            holders->members[connected++] = member;
        }
    }
    holders->count = online;
}

int image_holders_read_online(const char *fingerprint, struct holders *out, struct error *err)
{
    if (image_holders_read(fingerprint, out, err) != STATUS_OK) {
        return (int)err->code;
    }
    keep_online(out);
    return STATUS_OK;
}

int image_holder(const char *fingerprint, uint64_t *member, int64_t *records, struct error *err)
{
    struct holders *holders = xcalloc(1, sizeof *holders);
    const int status = image_holders_read_online(fingerprint, holders, err);
    *member = 0;
    *records = holders->records;
    for (size_t i = 0; status == STATUS_OK && i < holders->count && *member == 0; i++) {
        if (image_file_check(fingerprint, holders->members[i], ERROR_IGNORED) == STATUS_OK) {
            *member = holders->members[i];
        }
    }
    free(holders);
    return status;
}

int image_is_available(const char *fingerprint, bool *available, struct error *err)
{
    uint64_t holder = 0;
    int64_t records = 0;
    const int status = *fingerprint != '\0' ? image_holder(fingerprint, &holder, &records, err) : STATUS_OK;
    *available = holder != 0;
    return status;
}

/* Without addresses, the member only checks that it has the file. */
static int pull_file(struct agent_route route, const char *fingerprint, char **addresses, size_t count,
                     struct error *err)
{
    Covey__Internal__V1__PullImageRequest request = COVEY__INTERNAL__V1__PULL_IMAGE_REQUEST__INIT;
    request.fingerprint = (char *)fingerprint;
    request.addresses = addresses;
    request.n_addresses = count;
    return agent_pull_image(route, &request, NULL, err);
}

int image_file_copy(struct op *op, const struct holders *holders, uint64_t member, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct holders *sources = arena_memdup(&arena, holders, sizeof *holders);
    keep_online(sources);
    char **addresses = arena_alloc(&arena, (sources->count + 1) * sizeof *addresses);
    size_t count = 0;
    const struct view *view = view_get();
    for (size_t i = 0; i < sources->count; i++) {
        const Covey__Internal__V1__ViewMember *source = view_member_by_id(view, sources->members[i]);
        if (source != NULL && source->id != member) {
            addresses[count++] = arena_strdup(&arena, source->address);
        }
    }
    view_unref(view);
    const struct agent_route route =
        op != NULL ? to_agent_until_cancelled(op, member, COPY_TIMEOUT_MS) : to_agent(member, &arena, COPY_TIMEOUT_MS);
    return count > 0 ? pull_file(route, holders->fingerprint, addresses, count, err)
                     : error_set(err, STATUS_UNAVAILABLE, IMAGE_UNAVAILABLE);
}

bool image_holds(const struct holders *in, uint64_t member)
{
    for (size_t i = 0; i < in->count; i++) {
        if (in->members[i] == member) {
            return true;
        }
    }
    return false;
}

struct new_holder {
    const char *fingerprint;
    uint64_t member;
};

/* The file serves the records of all projects. */
static int hold_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct new_holder *in = ud;
    int64_t records = 0;
    int status =
        sql_get_int(sql, &records, err, "SELECT count(*) FROM images WHERE fingerprint = ?1", "s", in->fingerprint);
    if (status == STATUS_OK && records == 0) {
        return error_because(err, CAUSE_NO_IMAGE, STATUS_NOT_FOUND, "Image not found");
    }
    if (status != STATUS_OK) {
        return status;
    }
    return sql_exec(
        sql, err,
        "INSERT OR IGNORE INTO images_nodes (image_id, node_id) SELECT images.id, nodes.id FROM images, nodes"
        " WHERE images.fingerprint = ?1 AND nodes.id = ?2",
        "si", in->fingerprint, in->member);
}

int image_file_remove(const char *fingerprint, uint64_t member, struct error *err)
{
    Covey__Internal__V1__DeleteImageRequest request = COVEY__INTERNAL__V1__DELETE_IMAGE_REQUEST__INIT;
    request.fingerprint = (char *)fingerprint;
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return agent_delete_image(to_agent(member, &arena, 0), &request, NULL, err);
}

int image_hold(const char *fingerprint, uint64_t member, struct error *err)
{
    struct new_holder hold = {.fingerprint = fingerprint, .member = member};
    return daemon_write(the_daemon, NULL, hold_write, &hold, NULL, NULL, NULL, err);
}

int image_file_check(const char *fingerprint, uint64_t member, struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    return pull_file(to_agent(member, &arena, COPY_TIMEOUT_MS), fingerprint, NULL, 0, err);
}
