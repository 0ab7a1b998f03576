/* See subids.h. */
#include "subids.h"

#include "proto/core/core.h"
#include <stdcountof.h>
#include <stdio.h>
#include <string.h>

/* The conventional range, used when /etc/subuid has no entry for root. */
#define SUBID_BASE_FALLBACK INT64_C(1000000)
#define SUBID_SIZE_FALLBACK INT64_C(1000000000)
#define SUBID_SIZE_MIN INT64_C(65536)

/* Finds the first entry of `user` that is large enough. */
static bool subid_entry(const char *text, const char *user, int64_t *base, int64_t *size)
{
    size_t len = strlen(user);
    for (const char *line = text; line && *line; line = strchr(line, '\n') ? strchr(line, '\n') + 1 : NULL) {
        long long b, s;
        if (strncmp(line, user, len) == 0 && line[len] == ':' && sscanf(line + len + 1, "%lld:%lld", &b, &s) == 2 &&
            b > 0 && b <= UINT32_MAX && s >= SUBID_SIZE_MIN && s <= UINT32_MAX - b) {
            *base = b;
            *size = s;
            return true;
        }
    }
    return false;
}

/* Returns `absent` if the map lacks `base`. */
static int64_t count_owned(const char *own_map, int64_t base, int64_t size, int64_t absent)
{
    int64_t owned = absent;
    struct buf text = {0};
    long long inside, outside, count;
    if (file_read(own_map, SUBID_FILE_BYTES_MAX, &text, ERROR_IGNORED) != STATUS_OK)
        return size;
    for (const char *line = text.data; line && *line; line = strchr(line, '\n') ? strchr(line, '\n') + 1 : NULL)
        if (sscanf(line, "%lld %lld %lld", &inside, &outside, &count) == 3 && inside >= 0 && base >= inside &&
            base - inside < count)
            owned = size < count - (base - inside) ? size : count - (base - inside);
    buf_free(&text);
    return owned;
}

int64_t host__ids_owned(const char *own_map, int64_t base, int64_t size)
{
    return count_owned(own_map, base, size, size);
}

bool host__has_ids(const char *own_map, int64_t base)
{
    return count_owned(own_map, base, SUBID_SIZE_MIN, 0) == SUBID_SIZE_MIN;
}

/* The texts may be NULL. */
static bool find_in_texts(const char *uids, const char *gids, struct idmap *map)
{
    static const char *const users[] = {"root", "0", "covey", "lxd"};
    for (size_t i = 0; i < countof(users); i++) {
        int64_t uid_size = 0, gid_size = 0;
        if (subid_entry(uids, users[i], &map->uid, &uid_size) && subid_entry(gids, users[i], &map->gid, &gid_size)) {
            map->size = uid_size < gid_size ? uid_size : gid_size;
            return true;
        }
    }
    return false;
}

int host__idmap_of_texts(const char *uids, const char *gids, struct idmap *map)
{
    if (find_in_texts(uids, gids, map)) {
        return 0;
    }
    *map = (struct idmap){SUBID_BASE_FALLBACK, SUBID_BASE_FALLBACK, SUBID_SIZE_FALLBACK};
    map->size = host__ids_owned("/proc/self/uid_map", map->uid, map->size);
    map->size = host__ids_owned("/proc/self/gid_map", map->gid, map->size);
    return -1;
}

int host__find_idmap(const char *subuid, const char *subgid, struct idmap *map)
{
    struct buf uids = {0}, gids = {0};
    struct error err = ERROR_INIT;
    if (file_read(subuid, SUBID_FILE_BYTES_MAX, &uids, &err) || file_read(subgid, SUBID_FILE_BYTES_MAX, &gids, &err))
        log_debug("host.subid", "text=\"%s\"", err.text); /* many systems lack these files */
    const int result = host__idmap_of_texts(uids.data, gids.data, map);
    buf_free(&uids);
    buf_free(&gids);
    return result;
}
