/* See raft_tidy.h. */
#include "raft_tidy.h"

#include <dirent.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

enum { INDEX_DIGITS = 16 }; /* a closed segment's name has its first and last index */

static bool read_name(const char *name, unsigned long long *first, unsigned long long *last)
{
    return strlen(name) == 2 * INDEX_DIGITS + 1 && strspn(name, "0123456789") == INDEX_DIGITS &&
           strspn(name + INDEX_DIGITS + 1, "0123456789") == INDEX_DIGITS &&
           sscanf(name, "%16llu-%16llu", first, last) == 2;
}

/* Whether a longer segment begins with the same entry. */
static int is_copy(const char *dir, unsigned long long first, unsigned long long last, bool *copy, struct error *err)
{
    unsigned long long other_first = 0, other_last = 0;
    DIR *stream = opendir(dir);
    *copy = false;
    if (stream == NULL) {
        return error_errno(err, errno, "%s", dir);
    }
    for (struct dirent *entry; !*copy && (entry = readdir(stream)) != NULL;) {
        *copy = read_name(entry->d_name, &other_first, &other_last) && other_first == first && other_last > last;
    }
    closedir(stream);
    return STATUS_OK;
}

int raft_tidy(const char *dir, struct error *err)
{
    unsigned long long first = 0, last = 0;
    int status = STATUS_OK;
    bool copy = false;
    DIR *stream = opendir(dir);
    if (stream == NULL) {
        return error_errno(err, errno, "%s", dir);
    }
    for (struct dirent *entry; status == STATUS_OK && (entry = readdir(stream)) != NULL;) {
        if (!read_name(entry->d_name, &first, &last)) {
            continue;
        }
        status = is_copy(dir, first, last, &copy, err);
        if (status == STATUS_OK && copy) {
            log_info("raft.tidy", "dir=%s segment=%s", dir, entry->d_name);
            status = unlinkat(dirfd(stream), entry->d_name, 0) == 0
                         ? STATUS_OK
                         : error_errno(err, errno, "%s/%s", dir, entry->d_name);
        }
    }
    closedir(stream);
    return status;
}
