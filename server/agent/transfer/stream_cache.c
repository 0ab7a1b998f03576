/* See stream_cache.h. The list has the newest stream first. */
#include "stream_cache.h"

#include "server/agent/storage/pool_space.h"
#include "server/agent/storage/volumes.h"
#include "transfers_state.h"
#include <stdlib.h>
#include <string.h>

enum {
    CACHE_MS = 5 * 60 * 1000,
    PASS_CACHE_MS = 60 * 60 * 1000,
    FULL_POOL_DIVISOR = 5, /* of those times; a running move still finds its streams */
};

static int64_t lifetime_ms(const struct cached_stream *stream)
{
    return stream->pass ? PASS_CACHE_MS : CACHE_MS;
}

void stream_cache__add(struct host *host, struct cached_stream stream)
{
    struct cached_stream *one = xmalloc(sizeof *one);
    *one = stream;
    one->name = xstrdup(stream.name);
    one->path = xstrdup(stream.path);
    one->volume = xstrdup(stream.volume);
    one->expires_ms = time_mono_ms() + lifetime_ms(one);
    transfers__lock(host);
    one->next = host->transfers->kept;
    host->transfers->kept = one;
    transfers__unlock(host);
}

void stream_cache__supersede(struct host *host, struct cached_stream *stream)
{
    if (stream == NULL || !stream->pass) {
        return;
    }
    transfers__lock(host);
    stream->expires_ms = 0;
    transfers__unlock(host);
}

static bool is_in_pool(const struct cached_stream *one, const struct pool *pool)
{
    return str_prefix(one->path, pool->folder) && one->path[strlen(pool->folder)] == '/';
}

void stream_cache__list(const struct pool *pool, const char *volume, bool disk, json_t *names)
{
    transfers__lock(pool->host);
    for (const struct cached_stream *one = pool->host->transfers->kept; one != NULL; one = one->next) {
        if (!one->sent && one->disk == disk && is_in_pool(one, pool) &&
            (volume == NULL || str_eq(one->volume, volume))) {
            json_array_append_new(names, json_string(one->name));
        }
    }
    transfers__unlock(pool->host);
}

void stream_cache__list_sent(const struct pool *pool, const char *volume, json_t *names)
{
    transfers__lock(pool->host);
    for (const struct cached_stream *one = pool->host->transfers->kept; one != NULL; one = one->next) {
        if (one->sent && !one->pass && is_in_pool(one, pool) && str_eq(one->volume, volume)) {
            json_array_append_new(names, json_string(one->name));
        }
    }
    transfers__unlock(pool->host);
}

struct cached_stream *stream_cache__acquire(const struct pool *pool, const char *name, bool sent)
{
    transfers__lock(pool->host);
    struct cached_stream *one = pool->host->transfers->kept;
    while (one != NULL && !(str_eq(one->name, name) && one->sent == sent && is_in_pool(one, pool))) {
        one = one->next;
    }
    if (one != NULL) {
        one->users++;
    }
    transfers__unlock(pool->host);
    return one;
}

void stream_cache__release(struct host *host, struct cached_stream *stream)
{
    if (stream == NULL) {
        return;
    }
    transfers__lock(host);
    stream->users--;
    transfers__unlock(host);
}

static bool has_expired(const struct cached_stream *one)
{
    const int64_t early_ms =
        pool_space__is_almost_full(one->path) ? lifetime_ms(one) - lifetime_ms(one) / FULL_POOL_DIVISOR : 0;
    return time_mono_ms() + early_ms >= one->expires_ms || volumes__was_removed(one->volume);
}

static struct cached_stream *take_expired(struct host *host)
{
    transfers__lock(host);
    struct cached_stream **at = &host->transfers->kept;
    while (*at != NULL && ((*at)->users > 0 || !has_expired(*at))) {
        at = &(*at)->next;
    }
    struct cached_stream *old = *at;
    if (old != NULL) {
        *at = old->next;
    }
    transfers__unlock(host);
    return old;
}

void stream_cache__tick(struct host *host)
{
    for (struct cached_stream *old = take_expired(host); old != NULL; old = take_expired(host)) {
        struct error err = ERROR_INIT;
        if (volumes__drop(host, old->path, &err) != STATUS_OK) {
            log_warn("stream.clean", "path=%s text=\"%s\"", old->path, err.text);
        }
        free(old->name);
        free(old->path);
        free(old->volume);
        free(old);
    }
}
