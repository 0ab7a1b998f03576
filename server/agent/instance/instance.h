/* Operations on one container. They run on the calling thread and may block. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_INSTANCE_H
#define COVEY_SERVER_AGENT_INSTANCE_INSTANCE_H

#include "proto/rpc/rpc.h"
#include "server/agent/system/specs.h"

struct instance;
struct pool;
struct runtime_arrival;
struct volume_content;

void instances__bind(struct host *host);

/* ---- lifecycle.c ---- */

/* Creates the root volume and the directories, atomically. */
int instances__make(struct host *host, const InstanceSpec *spec, const struct volume_content *content,
                    struct error *err);
/* Creates a second root volume without locking the instance. The registry keeps the first until a request names the new
 * one. */
int instances__make_beside(struct host *host, const InstanceSpec *spec, const struct volume_content *content,
                           struct error *err);
/* Creates an instance from a stored image, or with an empty root if `fingerprint` is empty. */
int instances__create_from_image(struct host *host, const InstanceSpec *spec, const char *fingerprint,
                                 struct error *err);
/* Frees the container's name, and keeps its volume and logs. */
int instances__forget(struct host *host, const InstanceSpec *spec, struct error *err);
/* Releases the root `volume` in a shared pool for other members, and removes all local traces of the instance. */
int instances__give_away(struct host *host, const InstanceSpec *spec, const struct pool *pool, const char *volume,
                         struct error *err);
int instances__delete(struct host *host, const InstanceSpec *spec, struct error *err);
int instances__start(struct host *host, const InstanceSpec *spec, struct arena *arena,
                     Covey__Internal__V1__StartInstanceResponse **out, struct error *err);
/* The same for a virtual machine that continues from a state. `arrival` may be NULL. */
int instances__start_from(struct host *host, const InstanceSpec *spec, const struct runtime_arrival *arrival,
                          struct arena *arena, Covey__Internal__V1__StartInstanceResponse **out, struct error *err);
/* Stops waiting when `call` is cancelled. `call` may be NULL. */
int instances__stop(struct host *host, const Covey__Internal__V1__StopInstanceRequest *request, struct rpc_call *call,
                    struct error *err);
/* Stops an instance by force. The caller has marked it as busy. */
int instances__kill_busy(struct host *host, struct instance *one, struct error *err);
int instances__freeze(struct host *host, const InstanceSpec *spec, bool unfreeze, struct error *err);

/* ---- apply.c ---- */

/* Checks that this host can provide the limits, ID map, kernel modules, raw.lxc lines and devices. */
int instances__validate(struct host *host, const InstanceSpec *spec, struct error *err);
struct apply_options {
    bool running_only; /* skips stopped instances, the validation and the root's size */
    bool keeps_root;   /* only validates the root's size */
    int64_t until_ms;  /* monotonic; an instance that is still busy then fails with CAUSE_BUSY */
};
/* Validates the configuration, resizes the root, and applies the limits of a running instance: all of them or none. */
int instances__apply(struct host *host, const InstanceSpec *spec, struct apply_options options, struct error *err);
/* Records the limits with which a container starts. */
int limits__remember(struct host *host, const InstanceSpec *spec, struct error *err);
/* Applies the recorded limits again after a reboot from inside. */
void limits__restore(struct host *host, const char *key);

/* ---- visits.c, guest.c, state.c ---- */

/* Marks a container as busy for file access, until instances__leave(). Other visits may join until an operation is
 * waiting. */
int instances__visit(struct host *host, const InstanceSpec *spec, struct instance **out, struct error *err);
/* Mounts or unmounts /dev/lxd in a running container, as its configuration says. */
int guest__follow(struct host *host, const InstanceSpec *spec, struct error *err);
int state__get(struct host *host, const InstanceSpec *spec, struct arena *arena, Covey__V1__InstanceState **out,
               struct error *err);

#endif
