/* See layout.h. */
#include "layout.h"
#include "proto/core/core.h"
#include <stdlib.h>
#include <sys/types.h>

static const struct {
    const char *name;
    mode_t mode; /* containers must be able to search the directories that hold their files */
    bool counts; /* volumes here mean that the pool is in use */
} folders[VOLUME_FOLDERS] = {
    {"containers", 0711, true}, {"custom", 0711, true}, {"snapshots", 0700, true}, {"images", 0700, false}};

const char *volumes__folder(size_t kind)
{
    return folders[kind].name;
}

bool volumes__folder_counts(size_t kind)
{
    return folders[kind].counts;
}

int volumes__make_folders(const char *pool, struct error *err)
{
    for (size_t i = 0; i < VOLUME_FOLDERS; i++) {
        char *path = xasprintf("%s/%s", pool, folders[i].name);
        const int status = dir_make(path, folders[i].mode, err);
        free(path);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}
