/* Calls the watchers of server keys. See watch.h. */
#include "watch.h"

#include "proto/core/fnv.h"
#include "server.h"
#include "server/core/base/background_task.h"
#include "server/core/base/keys.h"
#include "server/core/base/view.h"
#include <stdatomic.h>
#include <string.h>

struct watch {
    const struct config_watcher *watcher;
    pthread_mutex_t lock; /* held while a hook runs; protects the fields below */
    struct arena arena;
    struct settings told; /* the values that `changed` last got */
    bool current;         /* false before the first call of `changed`, and after a call of `check` */
    unsigned updates;     /* in progress on this member; each has stored only a part of its keys, or none */
};

static struct watch watches[WATCHERS_MAX];
static size_t watch_count;
static atomic_bool serving;
static atomic_uint_least64_t watched_hash; /* of the keys in the last view, except user.*  */

void config_watch(const struct config_watcher *watcher)
{
    covey_assert(watch_count < WATCHERS_MAX);
    struct watch *watch = &watches[watch_count++];
    watch->watcher = watcher;
    pthread_mutex_init(&watch->lock, NULL);
    arena_init(&watch->arena);
}

static const char *or_default(const struct config_key *key, const char *value)
{
    value = key_value(&server_keys, key->name, value);
    return value != NULL ? value : "";
}

const char *config_effective(const char *key, struct arena *arena)
{
    const struct config_key *row = config_key_find(key);
    covey_assert(row != NULL && row->secrecy != KEY_WRITE_ONLY);
    bool active = false;
    const char *stored = server__stored_value(row, &active, arena);
    return or_default(row, active ? stored : NULL);
}

/* The value that is in effect once `change` is stored. */
static const char *value_after(const struct config_key *key, const struct config_change *change, struct arena *arena)
{
    bool active = false;
    const char *stored = server__stored_value(key, &active, arena);
    const char *named = json_string_value(json_object_get(key->local ? change->local : change->global, key->name));
    if (named == NULL) {
        const bool stays = !change->replace || config_change_keeps(change, key->name);
        return or_default(key, active && stays ? stored : NULL);
    }
    return or_default(key, active || server__sets_again(stored, named, change->replace) ? named : NULL);
}

/* The watcher's values now, or after `change` if that is not NULL. */
static struct settings watched_values(const struct watch *watch, const struct config_change *change,
                                      struct arena *arena)
{
    struct settings values = {0};
    for (size_t i = 0; i < server_keys.count; i++) {
        const struct config_key *key = &server_keys.keys[i];
        if (str_prefix(key->name, watch->watcher->prefix) && key->secrecy != KEY_WRITE_ONLY) {
            const char *value = change != NULL ? value_after(key, change, arena) : config_effective(key->name, arena);
            settings_set(&values, key->name, value, arena);
        }
    }
    return values;
}

static bool sets_hidden_key(const struct watch *watch, const struct config_change *change)
{
    for (size_t i = 0; i < server_keys.count; i++) {
        const struct config_key *key = &server_keys.keys[i];
        if (key->secrecy == KEY_WRITE_ONLY && str_prefix(key->name, watch->watcher->prefix) &&
            !str_empty(json_string_value(json_object_get(change->global, key->name)))) {
            return true;
        }
    }
    return false;
}

int server__check_watched(const struct config_change *change, struct watched_update *update, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    int status = STATUS_OK;
    for (size_t i = 0; i < watch_count && status == STATUS_OK; i++) {
        struct watch *watch = &watches[i];
        const struct settings before = watched_values(watch, NULL, &arena);
        const struct settings after = watched_values(watch, change, &arena);
        if (settings_same(&before, &after) && !sets_hidden_key(watch, change)) {
            continue;
        }
        pthread_mutex_lock(&watch->lock);
        update->concerns[i] = true;
        watch->updates++;
        if (watch->watcher->check != NULL) {
            watch->current = false;
            status = watch->watcher->check(&after, err);
        }
        pthread_mutex_unlock(&watch->lock);
    }
    arena_clear(&arena);
    return status;
}

/* Global keys and the member's own are stored one after the other. So that no watcher acts on one half, only the end of
 * an update notifies the watchers that the update concerns. */
void server__notify_watchers(const struct watched_update *ended)
{
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < watch_count; i++) {
        struct watch *watch = &watches[i];
        pthread_mutex_lock(&watch->lock);
        watch->updates -= ended->concerns[i];
        const bool may_tell = watch->watcher->changed != NULL && (ended->concerns[i] || watch->updates == 0);
        const struct settings values = watched_values(watch, NULL, &arena);
        if (may_tell && (!watch->current || !settings_same(&watch->told, &values))) {
            arena_clear(&watch->arena);
            watch->told = (struct settings){0};
            settings_overlay(&watch->told, &values, &watch->arena);
            watch->current = true;
            watch->watcher->changed(&values);
        }
        pthread_mutex_unlock(&watch->lock);
    }
    arena_clear(&arena);
}

static int64_t notify_in_background(void *ud)
{
    server__notify_watchers(&(struct watched_update){0});
    return BACKGROUND_DONE;
}

static void request_notification(void)
{
    static struct background_task task = {.name = "config watch", .run = notify_in_background};
    if (!background_task_request(&task)) {
        atomic_store(&watched_hash, 0); /* the next view tries again */
    }
}

static uint64_t hash_text(uint64_t hash, const char *text)
{
    return fnv64(hash, text, strlen(text) + 1);
}

/* Most views change only members or certificates, and must not cost a thread. */
static void on_view(void)
{
    const struct view *view = view_get();
    uint64_t hash = UINT64_C(0xcbf29ce484222325);
    for (size_t i = 0; i < view->message->n_config; i++) {
        const Covey__Internal__V1__View__ConfigEntry *entry = view->message->config[i];
        if (!str_prefix(entry->key, "user.")) {
            hash = hash_text(hash_text(hash, entry->key), entry->value);
        }
    }
    view_unref(view);
    if (atomic_exchange(&watched_hash, hash) != hash && atomic_load(&serving)) {
        server__review_inactive();
        request_notification();
    }
}

void server__watch_bind(void)
{
    view_on_change(on_view);
}

void server__watch_ready(void)
{
    atomic_store(&serving, true);
    request_notification();
}
