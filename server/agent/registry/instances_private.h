/* What is known of containers here, for instances.c (the table), instance_watcher.c and lifecycle.c (operations on one). */
#ifndef COVEY_SERVER_INSTANCES_PRIVATE_H
#define COVEY_SERVER_INSTANCES_PRIVATE_H

#include "server/agent/host_private.h"

/* ---- host->lock held ---- */
struct instance *instances__find(struct host *host, const char *key);
void instances__drop(struct host *host, struct instance *one);
void instances__forget_started(struct instance *one);
/* Sets status and init; the change is told by the watcher thread, in order. */
void instances__set_status(struct host *host, struct instance *one, int status, int64_t pid);
/* What the container does is not known: the watcher has it asked, not before `after_ms`. */
void instances__unsettle(struct host *host, struct instance *one, int64_t after_ms);
void instances__release(struct host *host, struct instance *one);
/* Waits until nobody else works on it, and keeps others away until instances__release(). NOT_FOUND: it is gone meanwhile. */
int instances__take(struct host *host, struct instance *one, struct error *err);
void instances__unwatch(struct host *host, struct instance *one);
/* Whether what is known under this name is another instance, or another copy of this one: it came after the request was made. */
bool instances__is_other(const struct instance *one, const InstanceSpec *spec);
void instances__set_volume(struct instance *one, const char *volume);

/* ---- host->lock not held ---- */
/* The container for an operation, marked busy; made known if `create`. */
int instances__enter(struct host *host, const InstanceSpec *spec, bool create, struct instance **out, struct error *err);
int instances__enter_key(struct host *host, const char *key, struct instance **out, struct error *err);
void instances__leave(struct host *host, struct instance *one);
/* The same for work on files, which others of its kind may join until an operation waits for it. */
int instances__visit(struct host *host, const InstanceSpec *spec, struct instance **out, struct error *err);
bool instances__wanted(struct host *host, const struct instance *one); /* an operation waits until the visits are over */
void instances__change(struct host *host, struct instance *one, int status, int64_t pid);
/* Status and init now: also of a busy container, whose init may die by itself. */
int instances__look(struct host *host, const struct instance *one, int64_t *pid);
bool instances__alive(int status);
void instances__note_run(struct host *host, const char *key); /* if it runs: nobody wants it to end */
bool instances__stopping(struct host *host); /* the daemon ends */
json_t *instances__container_args(struct host *host, const char *key); /* for the helper */
int instances__status_of(const json_t *answer, int64_t *pid);           /* what it says of a container */

#endif
