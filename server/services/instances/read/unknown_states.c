/* See unknown_states.h. The table nodes_unknown_states has what was announced, so a new leader emits what its
 * predecessor still owed. It begins an interrupted announcement again, because watchers tolerate repeats. */
#include "unknown_states.h"

#include "server/cluster/cluster.h"
#include "server/cluster/members.h"
#include "server/services/instances/instance.h"
#include <pthread.h>

enum { EVENTS_PER_WRITE = 256 };

static struct {
    pthread_mutex_t lock; /* protects the rest */
    uint64_t *members;    /* each at most once */
    size_t count;
} shown = {.lock = PTHREAD_MUTEX_INITIALIZER};

bool member_states_are_known(uint64_t member)
{
    return member_online(the_daemon, member) && attach_wait_told(member, 0);
}

/* shown.lock held. Returns shown.count if the member is not listed. */
static size_t find_shown(uint64_t member)
{
    size_t index = 0;
    while (index < shown.count && shown.members[index] != member) {
        index++;
    }
    return index;
}

void unknown_states_note_shown(uint64_t member)
{
    pthread_mutex_lock(&shown.lock);
    if (find_shown(member) == shown.count) {
        shown.members = xrealloc(shown.members, (shown.count + 1) * sizeof *shown.members);
        shown.members[shown.count++] = member;
    }
    pthread_mutex_unlock(&shown.lock);
}

static bool take_shown(uint64_t member)
{
    pthread_mutex_lock(&shown.lock);
    const size_t index = find_shown(member);
    const bool was_shown = index < shown.count;
    if (was_shown) {
        shown.members[index] = shown.members[--shown.count];
    }
    pthread_mutex_unlock(&shown.lock);
    return was_shown;
}

/* ---- one member ---- */

struct announcement {
    uint64_t member;
    bool has_row, is_complete; /* as stored */
    bool is_known;
    int64_t after, last; /* the IDs of the instances before the current write, and at its end */
};

static int write_events(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct announcement *in = ud;
    size_t count = 0;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT i.id, i.name, p.name, n.name FROM instances i"
                  " JOIN projects p ON p.id = i.project_id JOIN nodes n ON n.id = i.node_id"
                  " WHERE i.node_id = ?1 AND i.id > ?2 AND i.phase = ?3 ORDER BY i.id LIMIT ?4",
                  "iiii", (int64_t)in->member, in->after, (int64_t)PHASE_CREATED, (int64_t)EVENTS_PER_WRITE);
    for (; sql_next(rows); count++) {
        const struct instance named = {
            .name = sql_text(rows, 1), .project = sql_text(rows, 2), .member_name = sql_text(rows, 3)};
        instance_event("instance-updated", &named, NULL,
                       in->is_known ? "{\"state_unknown\":false}" : "{\"state_unknown\":true}");
        in->last = sql_int(rows, 0);
    }
    if (sql_done(rows, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->is_complete = count < EVENTS_PER_WRITE;
    if (in->is_complete && in->is_known) {
        return sql_exec(sql, err, "DELETE FROM nodes_unknown_states WHERE node_id = ?1", "i", (int64_t)in->member);
    }
    return sql_exec(
        sql, err,
        "INSERT OR REPLACE INTO nodes_unknown_states (node_id, is_complete) SELECT id, ?2 FROM nodes WHERE id = ?1",
        "ii", (int64_t)in->member, (int64_t)in->is_complete);
}

static int announce_if_owed(struct announcement *in, struct error *err)
{
    const bool was_shown = take_shown(in->member);
    in->is_known = member_states_are_known(in->member);
    const bool is_owed = in->is_known ? in->has_row || was_shown : !in->is_complete;
    if (!is_owed) {
        return STATUS_OK;
    }
    do {
        in->after = in->last;
        if (daemon_write(the_daemon, NULL, write_events, in, NULL, NULL, NULL, err) != STATUS_OK) {
            unknown_states_note_shown(in->member); /* for the next sweep */
            return (int)err->code;
        }
    } while (!in->is_complete);
    return STATUS_OK;
}

/* ---- all members ---- */

struct announcements {
    struct arena *arena;
    struct announcement *items;
    size_t count;
};

static int read_members(struct sql *sql, void *ud, struct error *err)
{
    struct announcements *all = ud;
    struct sql_stmt *rows =
        sql_query(sql,
                  "SELECT n.id, u.is_complete FROM nodes n LEFT JOIN nodes_unknown_states u ON u.node_id = n.id"
                  " WHERE u.node_id IS NOT NULL OR EXISTS (SELECT 1 FROM instances WHERE node_id = n.id)",
                  "");
    while (sql_next(rows)) {
        all->items = arena_grow(all->arena, all->items, all->count, sizeof *all->items);
        all->items[all->count++] = (struct announcement){
            .member = (uint64_t)sql_int(rows, 0), .has_row = !sql_null(rows, 1), .is_complete = sql_int(rows, 1) != 0};
    }
    return sql_done(rows, err);
}

int unknown_states_announce(struct error *err)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct announcements all = {.arena = &arena};
    if (!daemon_clustered(the_daemon)) {
        return STATUS_OK;
    }
    if (daemon_read(the_daemon, DB_LOCAL, read_members, &all, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < all.count; i++) {
        if (announce_if_owed(&all.items[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}
