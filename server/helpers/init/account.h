/* Looks up the user of an application in its image's own files. Needs only the C library, and not its name service. */
#ifndef COVEY_SERVER_HELPERS_INIT_ACCOUNT_H
#define COVEY_SERVER_HELPERS_INIT_ACCOUNT_H

#include <limits.h>
#include <stdio.h>
#include <sys/types.h>

struct account {
    uid_t uid;
    gid_t gid;
    char home[PATH_MAX];
    size_t group_count;
    gid_t groups[NGROUPS_MAX];
};

/* `user` is USER[:GROUP], by names or numbers; empty means root. The files are /etc/passwd and /etc/group, or NULL. A
 * user keeps its supplementary groups unless a group is given. Returns NULL, or what is wrong. Not thread-safe. */
const char *account_find(const char *user, FILE *users, FILE *groups, struct account *out);

#endif
