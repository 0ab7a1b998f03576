/* The context that all parts of the agent share: facts about this host, and a pointer to each directory's state. The
 * facts do not change after host_start(). Each state is private to its directory and has its own lock. */
#ifndef COVEY_SERVER_AGENT_SYSTEM_HOST_CONTEXT_H
#define COVEY_SERVER_AGENT_SYSTEM_HOST_CONTEXT_H

#include "kernel.h"
#include "server/agent/system/host_config.h"
#include "server/agent/system/limits.h"
#include "specs.h"
#include "subids.h"
#include <jansson.h>
#include <pthread.h>
#include <stdatomic.h>

/* Subdirectories of the state directory. */
#define GUEST_FOLDER "devlxd"      /* the gateway's socket for guests (gateway/gateway.h) */
#define NODES_FOLDER "devices"     /* device nodes of containers */
#define SYSCALLS_FOLDER "syscalls" /* sockets of the processes that handle intercepted system calls */

struct host {
    char *state_dir;
    char *helper, *archive_helper; /* paths of covey-instance and covey-archive */
    struct host_config config;
    const struct runtime *const *runtimes; /* ends with NULL; the first runs containers */
    struct idmap map;
    struct host_kernel kernel;
    /* host_stop() sets this before it asks any directory to stop. Code that checks it under its directory's lock
     * therefore either sees it, or adds work that the directory's stop function then finds. */
    atomic_bool stopping;
    atomic_bool autostart_done;

    struct transfers *transfers;      /* transfer/ */
    struct instance_watcher *watcher; /* instance/ */
    struct exec_table *execs;         /* instance/ */
    struct hotplug *hotplug;          /* devices/ */
    struct networks *networks;        /* network/ */
    struct image_store *images;       /* images/ */
    struct storage_state *storage;    /* storage/ */
    struct registry *registry;        /* registry/ */
    struct host_threads *threads;     /* system/ */
};

#endif
