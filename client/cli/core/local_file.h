/* A local file that a download writes. An incomplete one is deleted, also if a signal ends the program, and an existing
 * file is replaced only by a complete one. */
#ifndef COVEY_CLI_CORE_LOCAL_FILE_H
#define COVEY_CLI_CORE_LOCAL_FILE_H

#include "proto/core/core.h"
#include <sys/types.h>

struct local_file {
    int folder; /* or AT_FDCWD, which `is_chosen` requires */
    const char *name;
    mode_t mode;    /* of a new file */
    bool sets_mode; /* a complete file gets exactly that mode, also an existing one, if the user may change it */
    /* The user has chosen this path, so links are followed, and an existing file keeps its owner, attributes and other
     * names. Devices, pipes and the files of a read-only directory are written directly. Otherwise any entry but a
     * directory is replaced. */
    bool is_chosen;
    /* The user has not named the file, so an existing entry stays. That is an error unless it has the same content. */
    bool keeps_existing;
    size_t slot; /* see signals_partial_begin() */

    /* Set by local_file_open(). */
    int fd;
    char *draft;  /* the name until the file is complete, or NULL */
    char *former; /* the real path of the chosen file that the draft replaces, or NULL */
};

/* Fails as a file with `keeps_existing` would, before any work is done for it. */
int local_file_check_absent(const char *path, struct error *err);
int local_file_open(struct local_file *file, struct error *err);
/* Keeps the file if `status` is STATUS_OK, and returns the final status. Call it only after a successful open. */
int local_file_close(struct local_file *file, int status, struct error *err);

#endif
