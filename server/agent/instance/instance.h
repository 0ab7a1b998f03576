/* Operations on one container. They run on the calling thread and may block. A function with a `job` works on
 * that job's instance. */
#ifndef COVEY_SERVER_AGENT_INSTANCE_INSTANCE_H
#define COVEY_SERVER_AGENT_INSTANCE_INSTANCE_H

#include "covey/internal/v1/change.pb-c.h"
#include "proto/rpc/rpc.h"
#include "server/agent/devices/item_failures.h"
#include "server/agent/registry/host_job.h"

struct pool;
struct runtime_arrival;
struct volume_content;

void instances__bind(struct host *host);
void changes__bind(struct host *host);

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
/* Frees the container's name, and keeps its volume and logs. Like the next one, it needs a HOST_JOB_ROOT. */
int instances__forget(struct host_job *job, const InstanceSpec *spec, struct error *err);
/* Releases the root `volume` in a shared pool for other members, and removes all local traces of the instance. */
int instances__give_away(struct host_job *job, const InstanceSpec *spec, const struct pool *pool, const char *volume,
                         struct error *err);
/* Deletes the root and the logs, even if another instance has the name by now. `call` may be NULL. */
int instances__delete(struct host *host, const InstanceSpec *spec, struct rpc_call *call, struct error *err);
/* Prepares the root, and begins the job of a start. If the preparation outlasts the call, it has a job of its own, and
 * this sets *progress instead of *job; the caller frees that text. `call` may be NULL. */
int instances__begin_start(struct host *host, const InstanceSpec *spec, struct rpc_call *call, struct host_job **job,
                           char **progress, struct error *err);
/* `arrival` is NULL, unless a virtual machine continues from a state. */
int instances__start(const struct host_job *job, const InstanceSpec *spec, const struct runtime_arrival *arrival,
                     struct arena *arena, Covey__Internal__V1__StartInstanceResponse **out, struct error *err);
/* A clean stop ends the job before it waits for the guest, so that a forced one can follow. It stops waiting when
 * `call` is cancelled. `call` may be NULL. */
int instances__stop(struct host_job **job, const Covey__Internal__V1__StopInstanceRequest *request,
                    struct rpc_call *call, struct error *err);
int instances__kill(const struct host_job *job, struct error *err);
int instances__freeze(const struct host_job *job, bool unfreeze, struct error *err);

/* ---- apply.c ---- */

/* Checks that this host can provide the limits, ID map, kernel modules, raw.lxc lines and devices. */
int instances__validate(struct host *host, const InstanceSpec *spec, struct error *err);
/* The same, and for a running instance what its runtime knows about the limits. Of the limits it checks only the groups
 * with a key in `changed`, unless that is NULL. Changes nothing, and needs no job. */
int instances__check_change(struct host *host, const InstanceSpec *spec,
                            const Covey__Internal__V1__ChangedItems *changed, bool runs, struct error *err);
/* Gives a running instance its limits, group by group, and its other live settings. Lists the groups that it has not
 * got. If `requested` is not NULL, it leaves the other groups that differ to a later call. */
void instances__apply_limits(const struct host_job *job, const InstanceSpec *spec,
                             const Covey__Internal__V1__ChangedItems *requested, struct arena *arena,
                             struct item_failures *failures);
int instances__resize_root(const struct host_job *job, const InstanceSpec *spec, bool runs, struct error *err);

/* Records the limits with which a container starts. */
int limits__remember(struct host *host, const InstanceSpec *spec, struct error *err);
/* Applies the recorded limits again after a reboot from inside. */
void limits__restore(struct host *host, const char *key);

/* ---- visits.c, guest.c, state.c ---- */

/* Begins a HOST_JOB_VISIT for access to the files. Other visits may join until another kind of job is waiting. */
int instances__visit(struct host *host, const InstanceSpec *spec, struct host_job **out, struct error *err);
/* Mounts or unmounts /dev/lxd in a running container, as its configuration says. */
int guest__follow(const struct host_job *job, const InstanceSpec *spec, struct error *err);
int state__get(struct host *host, const InstanceSpec *spec, struct arena *arena, Covey__V1__InstanceState **out,
               struct error *err);

/* The result of the instance's last start. The caller holds the registry lock. */
void instances__start_answer(const struct instance *one, struct arena *arena,
                             Covey__Internal__V1__StartInstanceResponse **out);

#endif
