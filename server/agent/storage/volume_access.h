/* Resolves the volume that a request names, and reads, creates or resizes it. Every call can be repeated: an existing
 * target is taken as the result of an earlier attempt. Any thread; blocks on the disk. */
#ifndef COVEY_SERVER_AGENT_STORAGE_VOLUME_ACCESS_H
#define COVEY_SERVER_AGENT_STORAGE_VOLUME_ACCESS_H

#include "volumes.h"

struct opened_volume {
    struct pool pool;
    const VolumeSpec *spec;
    InstanceSpec instance; /* the instance whose root this is; borrows the strings of `spec` */
    char *path;
    bool counted; /* as a use of a shared volume, which keeps it locked */
};

bool volume__is_root(const VolumeSpec *spec);
/* Returns the plan that creates the volume, without its content. */
struct volume_plan volume__plan(const struct opened_volume *volume);

/* Each of these needs volume__close(), after a failure too. This one only computes the path. */
int volume__locate(struct host *host, const VolumeSpec *spec, struct opened_volume *out, struct error *err);
/* Also calls volumes__find(). */
int volume__open(struct host *host, const VolumeSpec *spec, enum volume_need need, struct opened_volume *out,
                 struct error *err);
/* Also requires that the volume exists. */
int volume__open_existing(struct host *host, const VolumeSpec *spec, enum volume_need need, struct opened_volume *out,
                          struct error *err);
/* Like volume__open_existing() with VOLUME_DIRECTORY, but never takes over the volume of a shared pool, which
 * another member may be using. */
int volume__open_local(struct host *host, const VolumeSpec *spec, struct opened_volume *out, struct error *err);
int volume__check_exists(const struct opened_volume *volume, struct error *err);
/* After a successful open with VOLUME_FILES: DATA_LOSS if the volume has lost its directory `rootfs`. */
int volume__check_files(const struct opened_volume *volume, struct error *err);
void volume__close(struct opened_volume *volume);

/* Whether the volume is in a shared pool and is not available on this member. */
bool volumes__is_elsewhere(struct host *host, const VolumeSpec *spec);
/* Calls `use` while the volume cannot be removed or replaced. The instance of a root volume is frozen meanwhile. */
int volumes__read(struct host *host, const VolumeSpec *spec, int (*use)(void *ud, const char *path, struct error *err),
                  void *ud, struct error *err);
/* The same without freezing or locking the instance, so the files may change meanwhile. */
int volumes__read_live(struct host *host, const VolumeSpec *spec,
                       int (*use)(void *ud, const char *path, struct error *err), void *ud, struct error *err);
/* Creates a custom volume or a snapshot with this content. An existing one is kept. */
int volumes__receive(struct host *host, const VolumeSpec *spec, const struct volume_content *content,
                     struct error *err);
/* Creates an empty custom volume. */
int volumes__create(struct host *host, const VolumeSpec *spec, struct error *err);
/* Writes the content of an empty custom volume into `folder`. */
int volumes__fill_empty(struct host *host, const VolumeSpec *spec, const char *folder, struct error *err);
int volumes__resize(struct host *host, const VolumeSpec *spec, struct error *err);

#endif
