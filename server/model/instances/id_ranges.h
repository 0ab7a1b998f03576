/* A container's UID/GID map: the ranges of host IDs that the kernel uses for its user namespace. An empty map means a
 * privileged container, whose IDs are the host's. Used by the agent and its helpers. Pure, except for the last
 * function. Thread: any. */
#ifndef COVEY_SERVER_MODEL_ID_RANGES_H
#define COVEY_SERVER_MODEL_ID_RANGES_H

#include "proto/core/core.h"
#include <jansson.h>

enum { ID_RANGES_MAX = 340 }; /* the kernel's limit, for users and for groups */

struct id_range {
    bool group; /* true for GIDs, false for UIDs */
    int64_t host, inside, size;
};
struct id_ranges {
    struct id_range *items; /* owned; freed by id_ranges_free() */
    size_t count;
};

void id_ranges_free(struct id_ranges *set);
/* Maps all UIDs and all GIDs with one range each. */
void id_ranges_plain(struct id_ranges *set, int64_t uid, int64_t gid, int64_t size);
/* Applies the lines of raw.idmap, which replace the previous mapping of their container IDs: "uid 1000 1000", "gid
 * 10-19 20-29" or "both 1000 1000", with the host IDs first. INVALID_ARGUMENT for other lines and for host IDs that the
 * container already has; `set` may then be partly changed. */
int id_ranges_add_lines(struct id_ranges *set, const char *lines, struct error *err);
/* Translate an ID to the host or into the container; -1 if it is not mapped. An empty map is the identity. */
int64_t id_ranges_outside(const struct id_ranges *set, bool group, int64_t inside);
int64_t id_ranges_inside(const struct id_ranges *set, bool group, int64_t host);
/* Adds to `out` the map between the host IDs that two maps give to the same container IDs: `inside` is the ID in
 * `from`, `host` the ID in `to`. An empty map is the identity. */
void id_ranges_compose(const struct id_ranges *from, const struct id_ranges *to, struct id_ranges *out);
bool id_ranges_equal(const struct id_ranges *a, const struct id_ranges *b); /* ignores the order of the ranges */
/* The form of LXD's volatile keys: [{"Isuid":true,"Isgid":false,"Hostid":100000,"Nsid":0,"Maprange":65536},…]. */
json_t *id_ranges_json(const struct id_ranges *set);
char *id_ranges_text(const struct id_ranges *set); /* caller frees */
int id_ranges_read(const json_t *json, struct id_ranges *set, struct error *err);

/* The prefix of the host's own files in a volume's directory. */
#define VOLUME_MARKS "instance."
#define VOLUME_SHIFT "instance.shift" /* the plan of an ID shift that is in progress */
#define VOLUME_IDS "instance.idmap"   /* the map of the volume's files, once it differs from the initial one */
/* Reads the map of a volume's files from VOLUME_IDS. Without that file, the map has `size` IDs and starts at the
 * directory's owner. */
int id_ranges_of_volume(const char *path, int64_t size, struct id_ranges *out, struct error *err);

#endif
