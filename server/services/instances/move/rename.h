/* The steps of a rename, which are also the last steps of a move. Any thread; they may block. */
#ifndef COVEY_SERVER_INSTANCES_RENAME_H
#define COVEY_SERVER_INSTANCES_RENAME_H

#include "move_request.h"
#include "server/services/instances/instance.h"

/* One run of the operation. Everything is in the operation's arena. */
struct rename_run {
    struct op *op;
    struct job *job;
    MoveRequest request;
    struct instance *instance; /* as it is */
    Covey__Internal__V1__InstanceSpec *spec;
    struct instance there;   /* as it will be */
    struct settings decided; /* by its host, for the new configuration */
    struct volume *volumes;  /* that follow it into another project */
    size_t volume_count;
    const char *namesakes;    /* a warning for the user after the change, or NULL */
    const struct spec *began; /* see struct destination */
};

/* Creates the operation of a plain rename. */
int rename__create(struct rpc_call *call, const Covey__V1__RenameInstanceRequest *request,
                   Covey__V1__Operation **response, struct error *err);
/* Reads the stored request, claims and loads the instance, and calls `work`. */
int rename__run(struct op *op, int (*work)(struct rename_run *run, struct error *err), struct error *err);
/* Loads `instance` and `spec` again. */
int rename__find(struct rename_run *run, struct error *err);
/* A read transaction that also fills `there`. `ud` is the run. */
int rename__read_there(struct sql *sql, void *ud, struct error *err);
/* Whether the instance already has the configuration, devices and profiles of `there`. */
bool rename__has_settings(const struct rename_run *run);
/* Changes everything except the member and the pool. */
int rename__apply(struct rename_run *run, struct error *err);
/* Checks that the new name is free, and that the instance is neither being created nor deleted. */
int rename__check_name(struct sql *sql, const MoveRequest *request, struct error *err);

#endif
