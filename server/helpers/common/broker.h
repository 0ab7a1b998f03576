/* The metadata that the root of a user namespace cannot handle: it cannot see trusted.* attributes, and cannot set
 * those, most security.* attributes, or the flags i and a of chattr. A confined child with a UID/GID map therefore
 * passes the open file to its parent, which does nothing else, and only to files whose owner is in the map. */
#ifndef COVEY_HELPERS_COMMON_BROKER_H
#define COVEY_HELPERS_COMMON_BROKER_H

#include "server/model/instances/id_ranges.h"
#include <sys/types.h>

enum broker_access { BROKER_NONE, BROKER_READ, BROKER_WRITE };

/* ---- in the parent ---- */

/* Whether a file in the volume (a descriptor of its directory) may have an attribute that the child cannot see. This
 * takes much less time than a request for each file. */
bool broker__finds_hidden(int volume);
/* Answers requests until the child has closed the socket. */
void broker__serve(int socket, const struct id_ranges *ids, enum broker_access access);

/* ---- in the child ---- */

void broker__connect(int socket, bool has_hidden);
/* Whether this process has a broker, and needs it to set the attribute. */
bool broker__handles(const char *name);

/* An open file or directory. If `fd` is -1, the file `name`, which is not followed if it is a link. */
struct file_reference {
    int fd;
    const char *name;
};
/* These work like the system calls, and fail with -1 and errno. The first lists only the hidden attributes, and the
 * second reads one of them. The others also work without a broker. */
ssize_t broker__list(struct file_reference file, char *names, size_t size);
ssize_t broker__get(struct file_reference file, const char *name, void *value, size_t size);
int broker__set(struct file_reference file, const char *name, const void *value, size_t size);
int broker__remove(struct file_reference file, const char *name);
/* file_flags_set(), with the broker's help if necessary. */
bool broker__set_flags(int fd, unsigned wanted);

#endif
