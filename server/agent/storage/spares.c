/* See spares.h. */
#include "spares.h"

#include "proto/core/cleanup.h"
#include "server/model/storage/pool_fill.h"
#include "storage_state.h"
#include "volumes.h"
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>

enum { KEEP_MS = 2 * 60 * 60 * 1000 }; /* longer than the interval of an hourly schedule */

enum spare_phase { SPARE_NOTED, SPARE_EXPECTED, SPARE_READY };

struct spare {
    struct spare *next;
    enum spare_phase phase;
    char *path;
    char *original;  /* the volume whose clones are similar */
    char *successor; /* NULL while the phase is SPARE_NOTED */
    int64_t until_ms;
};

struct spares {
    pthread_mutex_t lock; /* protects the list */
    struct spare *first;
};

static void spare_free(struct spare *spare)
{
    free(spare->path);
    free(spare->original);
    free(spare->successor);
    free(spare);
}

struct spares *spares__create(void)
{
    struct spares *spares = xcalloc(1, sizeof *spares);
    pthread_mutex_init(&spares->lock, NULL);
    return spares;
}

void spares__destroy(struct spares *spares)
{
    while (spares->first != NULL) {
        struct spare *spare = spares->first;
        spares->first = spare->next;
        spare_free(spare);
    }
    pthread_mutex_destroy(&spares->lock);
    free(spares);
}

/* ---- with the lock ---- */

static struct spare **find_path(struct spares *spares, const char *path)
{
    struct spare **at = &spares->first;
    while (*at != NULL && !str_eq((*at)->path, path)) {
        at = &(*at)->next;
    }
    return at;
}

static struct spare *unlink_spare(struct spare **at)
{
    struct spare *spare = *at;
    if (spare != NULL) {
        *at = spare->next;
    }
    return spare;
}

/* `successor` may be NULL. */
static void put(struct spares *spares, const char *path, const char *original, const char *successor)
{
    struct spare *spare = xmalloc(sizeof *spare), *former = unlink_spare(find_path(spares, path));
    *spare = (struct spare){.next = spares->first,
                            .phase = successor != NULL ? SPARE_EXPECTED : SPARE_NOTED,
                            .path = xstrdup(path),
                            .original = xstrdup(original),
                            .successor = successor != NULL ? xstrdup(successor) : NULL,
                            .until_ms = time_mono_ms() + KEEP_MS};
    spares->first = spare;
    if (former != NULL) {
        spare_free(former);
    }
}

/* ---- the phases ---- */

void spares__note_snapshot(struct host *host, const char *path, const char *origin)
{
    struct spares *spares = host->storage->spares;
    pthread_mutex_lock(&spares->lock);
    put(spares, path, origin, NULL);
    pthread_mutex_unlock(&spares->lock);
}

void spares__expect(struct host *host, const char *path, const char *successor)
{
    struct spares *spares = host->storage->spares;
    pthread_mutex_lock(&spares->lock);
    const struct spare *snapshot = *find_path(spares, successor);
    put(spares, path, snapshot != NULL ? snapshot->original : successor, successor);
    pthread_mutex_unlock(&spares->lock);
}

/* The project's limit would hide the pool's figures in the volume itself. */
static bool is_useful(const char *path, const char *successor)
{
    AUTO(free_memory) char *parent = xasprintf("%.*s", (int)(strrchr(path, '/') - path), path);
    struct statvfs fs;
    return access(successor, F_OK) == 0 && statvfs(parent, &fs) == 0 &&
           !pool_fill_is_almost_full(fs.f_blocks - fs.f_bavail, fs.f_blocks);
}

bool spares__is_expected(struct host *host, const char *path)
{
    struct spares *spares = host->storage->spares;
    pthread_mutex_lock(&spares->lock);
    struct spare **at = find_path(spares, path);
    const bool is_expected = *at != NULL && (*at)->phase == SPARE_EXPECTED && is_useful(path, (*at)->successor);
    if (!is_expected && *at != NULL) {
        spare_free(unlink_spare(at));
    }
    pthread_mutex_unlock(&spares->lock);
    return is_expected;
}

static void drop(struct host *host, const char *path)
{
    struct error why = ERROR_INIT;
    if (volumes__drop(host, path, &why) != STATUS_OK) {
        log_warn("volume.clean", "path=%s text=\"%s\"", path, why.text); /* the next start removes it */
    }
}

void spares__add(struct host *host, const char *path, const char *spare)
{
    struct spares *spares = host->storage->spares;
    pthread_mutex_lock(&spares->lock);
    struct spare *found = *find_path(spares, path);
    const bool keeps = found != NULL && found->phase == SPARE_EXPECTED;
    if (keeps) {
        free(found->path);
        found->path = xstrdup(spare);
        found->phase = SPARE_READY;
    }
    pthread_mutex_unlock(&spares->lock);
    if (!keeps) {
        drop(host, spare);
    }
}

void spares__take(struct host *host, const char *original, const char *to)
{
    struct spares *spares = host->storage->spares;
    pthread_mutex_lock(&spares->lock);
    struct spare **at = &spares->first;
    while (*at != NULL && ((*at)->phase != SPARE_READY || !str_eq((*at)->original, original))) {
        at = &(*at)->next;
    }
    struct spare *spare = unlink_spare(at);
    pthread_mutex_unlock(&spares->lock);
    if (spare == NULL) {
        return;
    }
    if (rename(spare->path, to) < 0) {
        drop(host, spare->path);
    }
    spare_free(spare);
}

void spares__tick(struct host *host)
{
    struct spares *spares = host->storage->spares;
    struct spare *ended = NULL;
    const int64_t now_ms = time_mono_ms();
    pthread_mutex_lock(&spares->lock);
    for (struct spare **at = &spares->first; *at != NULL;) {
        struct spare *spare = *at;
        if (now_ms < spare->until_ms && (spare->phase != SPARE_READY || is_useful(spare->path, spare->successor))) {
            at = &spare->next;
            continue;
        }
        unlink_spare(at)->next = ended;
        ended = spare;
    }
    pthread_mutex_unlock(&spares->lock);
    for (struct spare *spare; (spare = unlink_spare(&ended)) != NULL; spare_free(spare)) {
        if (spare->phase == SPARE_READY) {
            drop(host, spare->path);
        }
    }
}
