/* See records.h. */
#include "records.h"

#include <stdlib.h>
#include <string.h>

#define RECORDS_FILE "disk-health.json"

enum { UNUSED_MS = 24 * 3600 * 1000 };

static struct {
    pthread_mutex_t write_lock; /* orders the writes of the file; taken before `lock` */
    pthread_mutex_t lock;       /* protects the rest */
    char *path;
    json_t *values;
    json_t *used_ms; /* by key; a key that it lacks counts as used at `opened_ms` */
    int64_t opened_ms;
    bool is_unsaved;
} records = {.write_lock = PTHREAD_MUTEX_INITIALIZER, .lock = PTHREAD_MUTEX_INITIALIZER};

void records_open(const char *state_dir)
{
    char *path = xasprintf("%s/" RECORDS_FILE, state_dir);
    json_t *values = json_load_file(path, 0, NULL);
    if (!json_is_object(values)) {
        json_decref(values);
        values = json_object();
    }
    pthread_mutex_lock(&records.lock);
    free(records.path);
    json_decref(records.values);
    json_decref(records.used_ms);
    records.path = path;
    records.values = values;
    records.used_ms = json_object();
    records.opened_ms = time_mono_ms();
    records.is_unsaved = false;
    pthread_mutex_unlock(&records.lock);
}

/* The caller holds the lock. */
static void mark_used(const char *key)
{
    if (json_object_get(records.values, key) != NULL) {
        json_object_set_new(records.used_ms, key, json_integer(time_mono_ms()));
    }
}

json_t *record_get(const char *key)
{
    pthread_mutex_lock(&records.lock);
    mark_used(key);
    json_t *copy = json_deep_copy(json_object_get(records.values, key));
    pthread_mutex_unlock(&records.lock);
    return copy;
}

static int save(struct error *err)
{
    pthread_mutex_lock(&records.write_lock);
    pthread_mutex_lock(&records.lock);
    char *text = records.is_unsaved ? json_dumps(records.values, JSON_INDENT(1) | JSON_SORT_KEYS) : NULL;
    char *path = xstrdup(records.path);
    records.is_unsaved = false;
    pthread_mutex_unlock(&records.lock);
    const int status = text != NULL ? file_write_atomic(path, text, strlen(text), 0600, err) : STATUS_OK;
    if (status != STATUS_OK) {
        pthread_mutex_lock(&records.lock);
        records.is_unsaved = true;
        pthread_mutex_unlock(&records.lock);
    }
    pthread_mutex_unlock(&records.write_lock);
    free(path);
    free(text);
    return status;
}

int record_put(const char *key, json_t *value, struct error *err)
{
    pthread_mutex_lock(&records.lock);
    if (value != NULL && !json_equal(json_object_get(records.values, key), value) &&
        json_object_set(records.values, key, value) == 0) {
        records.is_unsaved = true;
    }
    json_decref(value);
    mark_used(key);
    const bool is_unsaved = records.is_unsaved;
    pthread_mutex_unlock(&records.lock);
    return is_unsaved ? save(err) : STATUS_OK;
}

void records_prune(void)
{
    const char *key = NULL;
    json_t *value = NULL;
    void *next = NULL;
    pthread_mutex_lock(&records.lock);
    json_object_foreach_safe(records.values, next, key, value)
    {
        const json_t *used = json_object_get(records.used_ms, key);
        if (time_mono_ms() - (used != NULL ? json_integer_value(used) : records.opened_ms) > UNUSED_MS) {
            json_object_del(records.used_ms, key);
            json_object_del(records.values, key); /* the next change removes it from the file */
        }
    }
    pthread_mutex_unlock(&records.lock);
}
