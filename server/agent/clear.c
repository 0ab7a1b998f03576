/* What a member gives up when it leaves its cluster: image files, networks, and the local parts of pools with volumes that are nobody's. Runs at start, before anything is served. */
#include "host.h"
#include "server/agent/network/networks.h"
#include "server/agent/storage/own_folders.h"
#include "server/agent/storage/volumes.h"
#include "server/agent/system/host_context.h"
#include "server/agent/transfer/backups.h"
#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

static void clear_images(struct host *host)
{
    char *path = xasprintf("%s/images", host->state_dir);
    DIR *dir = opendir(path);
    for (struct dirent *entry; dir && (entry = readdir(dir));) {
        if (entry->d_name[0] != '.' && unlinkat(dirfd(dir), entry->d_name, 0) < 0)
            log_warn("image.clean", "file=%s errno=%d", entry->d_name, errno);
    }
    if (dir)
        closedir(dir);
    free(path);
}

static void clear_networks(struct host *host)
{
    Covey__Internal__V1__HostNetworks all = COVEY__INTERNAL__V1__HOST_NETWORKS__INIT;
    struct arena arena;
    arena_init(&arena);
    networks__list(host, &arena, &all);
    for (size_t i = 0; i < all.n_networks; i++) {
        struct error err = ERROR_INIT;
        if (networks__remove(host, all.networks[i], &err))
            log_warn("network.clear", "network=%s error=\"%s\"", all.networks[i]->name, err.text);
    }
    arena_clear(&arena);
}

/* Those of one pool; who looks for others in its folder finds none of these. */
static void clear_volumes(struct host *host, const PoolSpec *spec, const Covey__Internal__V1__LeaveRequest *request)
{
    struct pool pool;
    struct error err = ERROR_INIT;
    int status = pool__open(host, spec, &pool, &err);
    for (size_t i = 0; i < request->n_volumes && !status; i++) {
        const Covey__Internal__V1__LeftVolume *one = request->volumes[i];
        if (!str_eq(one->pool, spec->name) || !host__name_ok(one->id) || (size_t)one->kind >= VOLUME_FOLDERS)
            continue;
        char *path = xasprintf("%s/%s/%s", pool.folder, volumes__folder(one->kind), one->id);
        if (volumes__drop(host, path, &err))
            log_warn("volume.clear", "path=%s error=\"%s\"", path, err.text);
        free(path);
    }
    pool__close(&pool);
}

void host_clear(struct host *host, const Covey__Internal__V1__LeaveRequest *request)
{
    own_folders__give_up(host);
    clear_images(host);
    backups__clean(host, true);
    clear_networks(host);
    for (size_t i = 0; i < request->n_pools; i++) {
        const PoolSpec *pool = request->pools[i];
        struct error err = ERROR_INIT;
        clear_volumes(host, pool, request);
        volumes__release_all(host, pool, ERROR_IGNORED); /* one that stays is in the way of the next step */
        if (pools__delete(host, pool, &err))
            log_warn("pool.clear", "pool=%s error=\"%s\"", pool->name, err.text);
    }
}
