/* See token_cache.h. */
#include "token_cache.h"

#include <stdlib.h>
#include <string.h>
#include <uthash.h>

struct entry {
    UT_hash_handle hh;
    char digest[FINGERPRINT_SIZE];
    uint64_t generation;
    int64_t fresh_until_ms;
    size_t bytes;
    char account[]; /* its text, or "" */
};

static struct {
    pthread_mutex_t lock;  /* protects the rest */
    struct entry *entries; /* the oldest first */
    size_t bytes;
} cache = {.lock = PTHREAD_MUTEX_INITIALIZER};

static void remove_locked(struct entry *entry)
{
    HASH_DEL(cache.entries, entry);
    covey_assert(cache.entries != entry);
    cache.bytes -= entry->bytes;
    free(entry);
}

bool token_cache_get(const char digest[FINGERPRINT_SIZE], uint64_t generation, struct cached_token *out,
                     struct arena *arena)
{
    struct entry *entry = NULL;
    pthread_mutex_lock(&cache.lock);
    HASH_FIND_STR(cache.entries, digest, entry);
    const bool found = entry != NULL && entry->generation == generation;
    if (found) {
        *out = (struct cached_token){generation, entry->fresh_until_ms, account_parse(entry->account, arena)};
    }
    pthread_mutex_unlock(&cache.lock);
    return found;
}

void token_cache_put(const char digest[FINGERPRINT_SIZE], const struct cached_token *token)
{
    const char *text = token->account != NULL ? token->account->text : "";
    const size_t text_bytes = strlen(text) + 1;
    struct entry *entry = xcalloc(1, sizeof *entry + text_bytes), *former = NULL;
    memcpy(entry->digest, digest, FINGERPRINT_SIZE);
    entry->generation = token->generation;
    entry->fresh_until_ms = token->fresh_until_ms;
    entry->bytes = sizeof *entry + text_bytes;
    memcpy(entry->account, text, text_bytes);
    pthread_mutex_lock(&cache.lock);
    HASH_FIND_STR(cache.entries, digest, former);
    if (former != NULL) {
        remove_locked(former);
    }
    while (cache.entries != NULL && cache.bytes + entry->bytes > TOKEN_CACHE_BYTES_MAX) {
        remove_locked(cache.entries);
    }
    HASH_ADD_STR(cache.entries, digest, entry);
    cache.bytes += entry->bytes;
    pthread_mutex_unlock(&cache.lock);
}
