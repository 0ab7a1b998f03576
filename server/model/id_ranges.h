/* Which ids of the host the users and groups of a container have: ranges, as the kernel takes them for a user namespace. None at all: a privileged
 * container, whose ids are the host's. For the host agent and its helper. Pure, but for the last function. Thread: any. */
#ifndef COVEY_SERVER_HOST_ID_RANGES_H
#define COVEY_SERVER_HOST_ID_RANGES_H

#include "proto/core/core.h"
#include <jansson.h>

enum { ID_RANGES_MAX = 340 }; /* the kernel's limit, for users and for groups */

struct id_range {
    bool group; /* else users */
    int64_t host, inside, size;
};
struct id_ranges {
    struct id_range *items; /* owned; id_ranges_free */
    size_t count;
};

void id_ranges_free(struct id_ranges *set);
/* All users and groups of a container in one range each. */
void id_ranges_plain(struct id_ranges *set, int64_t uid, int64_t gid, int64_t size);
/* What the lines of raw.idmap ("uid 1000 1000", "gid 10-19 20-29", "both 1000 1000": ids of the host, then inside) put into the place of what was there.
 * INVALID_ARGUMENT for other lines and for ids of the host that the container has already; `set` may be half changed then. */
int id_ranges_add_lines(struct id_ranges *set, const char *lines, struct error *err);
/* The other side of an id, or -1. Without ranges each id is its own. */
int64_t id_ranges_outside(const struct id_ranges *set, bool group, int64_t inside);
int64_t id_ranges_inside(const struct id_ranges *set, bool group, int64_t host);
/* Adds to `out` the map between the host IDs that two maps give to the same container IDs: `inside` is the ID in
 * `from`, `host` the ID in `to`. An empty map is the identity. */
void id_ranges_compose(const struct id_ranges *from, const struct id_ranges *to, struct id_ranges *out);
bool id_ranges_equal(const struct id_ranges *a, const struct id_ranges *b); /* in any order */
/* The form of LXD's volatile keys: [{"Isuid":true,"Isgid":false,"Hostid":100000,"Nsid":0,"Maprange":65536},…]. */
json_t *id_ranges_json(const struct id_ranges *set);
char *id_ranges_text(const struct id_ranges *set); /* caller frees */
int id_ranges_read(const json_t *json, struct id_ranges *set, struct error *err);

/* Files of the host in a volume's folder begin like this. */
#define VOLUME_MARKS "instance."
#define VOLUME_SHIFT "instance.shift" /* the plan of a shift that has begun: instance-helper/shift.c */
#define VOLUME_IDS "instance.idmap"   /* the ids of its files, once they are not those that it was made with */
/* The ids that the files of a volume have: what that file says; without it `size` of them, from the owner of the folder on. */
int id_ranges_of_volume(const char *path, int64_t size, struct id_ranges *out, struct error *err);

#endif
