/* See nfs_rules.h. */
#include "nfs_rules.h"

#include "proto/core/size.h"
#include "server/model/keys/key_table.h"
#include "server/model/syntax.h"
#include <limits.h>
#include <stdio.h>
#include <string.h>

/* None of these lets a write fail after a timeout, or keeps locks from other hosts. */
#define FLAGS "fsc noac noatime nodiratime noexec noresvport relatime ro"
#define NUMBERS "acdirmax acdirmin acregmax acregmin actimeo nconnect port retrans rsize timeo wsize"
#define CHOICES                                                                                                        \
    "lookupcache=all lookupcache=none lookupcache=positive proto=rdma proto=tcp proto=tcp6 sec=krb5 sec=krb5i "        \
    "sec=krb5p sec=sys vers=4.1 vers=4.2 xprtsec=mtls xprtsec=tls"

enum { PATH_BYTES_MAX = 1024, OPTION_BYTES_MAX = 32 };

int nfs_host_check(const char *value, struct error *err)
{
    return ip_valid(value) || host_name_valid(value)
               ? STATUS_OK
               : error_set(err, STATUS_INVALID_ARGUMENT, "not a host name or an IP address");
}

/* `path` has no leading slash. */
static int check_parts(const char *path, struct error *err)
{
    if (strlen(path) > PATH_BYTES_MAX || !str_plain(path)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "longer than %d bytes, or with control characters",
                         PATH_BYTES_MAX);
    }
    for (const char *at = path; *at != '\0';) {
        const size_t length = strcspn(at, "/");
        if (length > NAME_MAX || (length <= strlen("..") && strspn(at, ".") == length)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "a part of the path is empty, \".\", \"..\" or longer than %d bytes", NAME_MAX);
        }
        if (strncasecmp(at, NFS_ROOT_PREFIX, strlen(NFS_ROOT_PREFIX)) == 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "directories whose names begin with \"" NFS_ROOT_PREFIX "\" belong to covey");
        }
        at += length + (at[length] == '/');
    }
    return STATUS_OK;
}

int nfs_path_check(const char *value, struct error *err)
{
    return value[0] == '/' ? check_parts(value + 1, err)
                           : error_set(err, STATUS_INVALID_ARGUMENT, "not an absolute path");
}

int nfs_directory_check(const char *value, struct error *err)
{
    if (value[0] == '/' || value[0] == '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "not a path relative to the pool's nfs.path, or \".\" for that directory itself");
    }
    return str_eq(value, ".") ? STATUS_OK : check_parts(value, err);
}

static bool is_allowed_option(char *option)
{
    char *equals = strchr(option, '=');
    int64_t number = 0;
    if (*option == '\0' || strchr(option, ' ') != NULL) {
        return false;
    }
    if (equals == NULL || words_contain(CHOICES, option)) {
        return equals != NULL || words_contain(FLAGS, option);
    }
    *equals = '\0';
    return words_contain(NUMBERS, option) && parse_i64(equals + 1, 0, INT32_MAX, &number) == 0;
}

int nfs_options_check(const char *value, struct error *err)
{
    for (const char *at = value;; at++) {
        char option[OPTION_BYTES_MAX];
        const size_t length = strcspn(at, ",");
        snprintf(option, sizeof option, "%.*s", (int)length, at);
        if (length >= sizeof option || !is_allowed_option(option)) {
            return error_set(err, STATUS_INVALID_ARGUMENT,
                             "the option \"%.*s\" is not allowed: the mount is always hard and has NFS 4.1 or later; "
                             "allowed are " FLAGS ", " CHOICES ", and a number for " NUMBERS,
                             (int)(length < sizeof option ? length : sizeof option), at);
        }
        at += length;
        if (*at == '\0') {
            return STATUS_OK;
        }
    }
}

bool nfs_source_split(const char *source, struct arena *arena, const char **host, const char **path)
{
    const char *end = strstr(source, ":/");
    if (end == NULL || end == source) {
        return false;
    }
    const size_t brackets = source[0] == '[' && end[-1] == ']' ? 1 : 0;
    *host = arena_strndup(arena, source + brackets, (size_t)(end - source) - 2 * brackets);
    *path = end + 1;
    return true;
}

/* Returns the rest of `path` after the parts of `start`, or NULL if it has other parts. */
static const char *skip_parts(const char *path, const char *start)
{
    for (start += strspn(start, "/"); *start != '\0'; start += strspn(start, "/")) {
        const size_t length = strcspn(start, "/");
        path += strspn(path, "/");
        if (strcspn(path, "/") != length || strncmp(path, start, length) != 0) {
            return NULL;
        }
        path += length;
        start += length;
    }
    return path;
}

bool nfs_directory_contains(const char *path, const char *directory, const char *other_path)
{
    const char *rest = skip_parts(other_path, path);
    return rest != NULL && (str_eq(directory, ".") || skip_parts(rest, directory) != NULL);
}

static bool is_true(const char *value)
{
    bool flag = false;
    return parse_bool(value, &flag) == 0 && flag;
}

const char *nfs_volume_key_problem(const char *key, const char *value)
{
    int64_t bytes = 0;
    if (str_eq(key, "size") && size_parse(value, &bytes) == 0 && bytes > 0) {
        return "NFS cannot limit the size of a volume; set a quota on the server instead";
    }
    return str_eq(key, "security.shifted") && is_true(value) ? "NFS has no idmapped mounts" : NULL;
}

const char *nfs_directory_key_problem(const char *key, const char *value)
{
    if (str_prefix(key, "initial.")) {
        return "covey never changes the owner or the mode of an existing directory";
    }
    return str_eq(key, "snapshots.schedule") && !str_eq(value, "@never")
               ? "an existing directory has no snapshots; use those of the server"
               : NULL;
}
