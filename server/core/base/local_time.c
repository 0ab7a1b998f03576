/* See local_time.h. */
#include "local_time.h"

#include "server/model/schedule.h"
#include "view.h"
#include <pthread.h>
#include <stdio.h>

enum { RELOAD_MS = 60 * 1000 }; /* an update of the tzdata package takes effect without a restart */

static struct {
    pthread_mutex_t lock; /* protects the rest */
    char name[TIMEZONE_NAME_BYTES_MAX + 1];
    struct zone *zone; /* NULL: UTC */
    int64_t expires_ms;
} cache = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* Locks the cache and returns the configured zone. A member that lacks the zone's file uses UTC and logs that. */
static const struct zone *lock_zone(void)
{
    char name[sizeof cache.name];
    struct error err = ERROR_INIT;
    const struct view *view = view_get();
    const char *configured = view_config(view, "core.timezone");
    snprintf(name, sizeof name, "%s", configured != NULL ? configured : "");
    view_unref(view);
    pthread_mutex_lock(&cache.lock);
    if (str_eq(name, cache.name) && time_mono_ms() < cache.expires_ms) {
        return cache.zone;
    }
    timezone_free(cache.zone);
    cache.zone = NULL;
    if (!str_empty(name) && timezone_load(name, &cache.zone, &err) != STATUS_OK) {
        log_warn("config.timezone", "using=UTC error=\"%s\"", err.text);
    }
    snprintf(cache.name, sizeof cache.name, "%s", name);
    cache.expires_ms = time_mono_ms() + RELOAD_MS;
    return cache.zone;
}

void local_time_split(int64_t unix_s, struct tm *out, char zone[TIMEZONE_ABBREVIATION_BYTES])
{
    const struct zone_offset offset = timezone_offset(lock_zone(), unix_s);
    pthread_mutex_unlock(&cache.lock);
    const time_t seconds = (time_t)(unix_s + offset.east_s);
    *out = (struct tm){0};
    gmtime_r(&seconds, out);
    snprintf(zone, TIMEZONE_ABBREVIATION_BYTES, "%s", offset.abbreviation);
    out->tm_gmtoff = offset.east_s;
    out->tm_zone = zone;
}

bool local_time_due(const char *schedule, int64_t unix_minute, uint64_t who)
{
    const bool due = schedule_due_in(lock_zone(), schedule, unix_minute, who);
    pthread_mutex_unlock(&cache.lock);
    return due;
}
