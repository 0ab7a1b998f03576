/* See publish.h. */
#include "publish.h"

#include "content.h"
#include "server/agent/system/conditions.h"
#include "server/model/advice.h"

#include "proto/core/time_units.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

struct edition {
    int64_t zone, serial;
    char digest[65];
    uint64_t term, revision; /* of the database from which it was built */
    char *name, *project;
    struct buf content;
    struct zone_omissions omissions;
    bool used;
    UT_hash_handle hh;
};

static struct {
    pthread_mutex_t lock; /* held while a zone is built and stored; protects the rest */
    struct edition *editions;
} published = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct draft {
    const char *name;
    struct arena arena;
    struct zone_row row;
    struct edition edition;
};

char *zone_version(struct arena *arena, int64_t serial, const char *digest)
{
    return arena_printf(arena, "%" PRId64 "-%s", serial, digest);
}

static int read_row(struct sql *sql, void *ud, struct error *err)
{
    struct draft *draft = ud;
    return zone_load(sql, draft->name, &draft->arena, &draft->row, err);
}

static int read_content(struct sql *sql, void *ud, struct error *err)
{
    struct draft *draft = ud;
    draft->edition.content.len = 0;
    return read_row(sql, draft, err) == STATUS_OK
               ? zone_content_build(sql, &draft->row, &draft->edition.content, &draft->edition.omissions, err)
               : (int)err->code;
}

static int write_serial(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct draft *draft = ud;
    if (sql_exec(sql, err, "UPDATE networks_zones SET serial = ?3, digest = ?4 WHERE id = ?1 AND serial = ?2", "iiis",
                 draft->row.id, draft->row.serial, draft->edition.serial, draft->edition.digest) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_changes(sql) == 1 ? STATUS_OK : error_set(err, STATUS_ABORTED, "The zone changed while it was built");
}

/* Serials follow the clock, so that they also rise for a zone that is created again or restored from a backup. */
static int build_edition(struct draft *draft, struct error *err)
{
    struct edition *edition = &draft->edition;
    edition->term = daemon_term(the_daemon);
    if (daemon_read(the_daemon, DB_LOCAL, read_content, draft, &edition->revision, err) != STATUS_OK) {
        return (int)err->code;
    }
    sha256_hex(edition->content.data, edition->content.len, edition->digest);
    edition->zone = draft->row.id;
    edition->serial = draft->row.serial;
    if (!str_eq(edition->digest, draft->row.digest)) {
        const int64_t now_s = time_unix_ns() / NS_PER_S;
        edition->serial = now_s > edition->serial ? now_s : edition->serial + 1;
        if (daemon_write(the_daemon, NULL, write_serial, draft, NULL, NULL, NULL, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    zone_content_set_serial(&edition->content, edition->serial);
    return STATUS_OK;
}

static void drop_edition(struct edition *edition)
{
    HASH_DEL(published.editions, edition);
    buf_free(&edition->content);
    free(edition->name);
    free(edition->project);
    free(edition);
}

static struct edition *find_edition(int64_t zone)
{
    struct edition *edition = NULL;
    HASH_FIND(hh, published.editions, &zone, sizeof zone, edition);
    return edition;
}

static struct edition *keep_edition(struct draft *draft)
{
    struct edition *edition = find_edition(draft->edition.zone);
    if (edition != NULL) {
        drop_edition(edition);
    }
    edition = xmalloc(sizeof *edition);
    *edition = draft->edition;
    edition->name = xstrdup(draft->row.name);
    edition->project = xstrdup(draft->row.project);
    draft->edition.content = (struct buf){0};
    HASH_ADD(hh, published.editions, zone, sizeof edition->zone, edition);
    return edition;
}

/* With `latest`, the result includes every committed change. The caller holds the lock. */
static struct edition *get_edition(const char *name, enum db_consistency consistency, bool latest, struct error *err)
{
    struct draft draft = {.name = name};
    struct edition *edition = NULL;
    uint64_t revision = 0;
    arena_init(&draft.arena);
    if (daemon_read(the_daemon, consistency, read_row, &draft, &revision, err) == STATUS_OK) {
        edition = find_edition(draft.row.id);
        if (edition == NULL || edition->serial != draft.row.serial || !str_eq(edition->digest, draft.row.digest) ||
            (latest && (edition->revision != revision || edition->term != daemon_term(the_daemon)))) {
            edition = build_edition(&draft, err) == STATUS_OK ? keep_edition(&draft) : NULL;
        }
    }
    if (edition != NULL) {
        edition->used = true;
    }
    buf_free(&draft.edition.content);
    arena_clear(&draft.arena);
    return edition;
}

int zone_publish(const char *name, enum db_consistency consistency, struct error *err)
{
    pthread_mutex_lock(&published.lock);
    const bool done = get_edition(name, consistency, true, err) != NULL;
    pthread_mutex_unlock(&published.lock);
    return done ? STATUS_OK : (int)err->code;
}

int zone_published_content(const char *name, struct arena *arena, Covey__Internal__V1__ZoneContent *out,
                           struct error *err)
{
    pthread_mutex_lock(&published.lock);
    const struct edition *edition = get_edition(name, DB_LINEARIZABLE, false, err);
    if (edition != NULL) {
        out->version = zone_version(arena, edition->serial, edition->digest);
        out->records.len = edition->content.len;
        out->records.data = arena_memdup(arena, edition->content.data, edition->content.len);
    }
    pthread_mutex_unlock(&published.lock);
    return edition != NULL ? STATUS_OK : (int)err->code;
}

/* The caller holds the lock. */
static void report_omissions(void)
{
    struct arena arena;
    struct condition *list = NULL;
    size_t count = 0;
    arena_init(&arena);
    for (const struct edition *edition = published.editions; edition != NULL; edition = edition->hh.next) {
        const struct zone_omissions *omissions = &edition->omissions;
        if (omissions->count == 0) {
            continue;
        }
        const char *project = edition->project, *zone = edition->name;
        list = arena_grow(&arena, list, count, sizeof *list);
        list[count++] = (struct condition){
            .kind = WARNING_ZONE_INCOMPLETE,
            .object = CONDITION_ZONES,
            .part = edition->name,
            .by_leader = true,
            .cause =
                arena_printf(&arena, "Zone %s leaves out %zu record%s, beginning with %s, because %s", edition->name,
                             omissions->count, omissions->count == 1 ? "" : "s", omissions->name, omissions->rule),
            .advice =
                advise(&arena, "Find the conflicting record with %p. Correct it with %p, or remove it with %p.",
                       ACTION(&arena, ZONE_RECORD_LIST, .project = project, .name = zone),
                       ACTION(&arena, ZONE_RECORD_EDIT, .project = project, .name = zone, .part = READER_CHOOSES),
                       ACTION(&arena, ZONE_RECORD_DELETE, .project = project, .name = zone, .part = READER_CHOOSES))};
    }
    conditions_replace(WARNING_ZONE_INCOMPLETE, true, list, count);
    arena_clear(&arena);
}

bool zone_contents_sweep(void)
{
    pthread_mutex_lock(&published.lock);
    for (struct edition *edition = published.editions, *next = NULL; edition != NULL; edition = next) {
        next = edition->hh.next;
        if (edition->used) {
            edition->used = false;
        } else {
            drop_edition(edition);
        }
    }
    report_omissions();
    const bool any = published.editions != NULL;
    pthread_mutex_unlock(&published.lock);
    return any;
}
