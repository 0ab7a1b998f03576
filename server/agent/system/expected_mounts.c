/* See expected_mounts.h. */
#include "expected_mounts.h"

#include "files.h"
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <limits.h>
#include <mntent.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { LINE_BYTES = 8192, UNIT_BYTES_MAX = 64 << 10, LINKS_MAX = 40 /* as in the kernel */ };

#define FSTAB "/etc/fstab"
/* The units of packages describe virtual file systems, and may be disabled. */
#define UNIT_DIRECTORIES "{/etc,/run,/usr/local/lib}/systemd/system"

static bool is_within(const char *path, const char *directory)
{
    const size_t length = strlen(directory);
    return strncmp(path, directory, length) == 0 && (path[length] == '/' || path[length] == '\0');
}

static bool is_mounted(const struct expected_mounts *mounts, const char *directory)
{
    const struct mount *found = mounts_find(mounts->present, directory);
    return found == NULL || str_eq(found->directory, directory); /* an unreadable table is no evidence */
}

static const char *without_last_slashes(const char *path, struct arena *arena)
{
    size_t length = strlen(path);
    while (length > 0 && path[length - 1] == '/') {
        length--;
    }
    return arena_strndup(arena, path, length);
}

/* Follows links as mount(8) does, and returns NULL for a place that is mounted. Each step asks the table first, because
 * a share that hangs would block the lookup of its own directory. */
static const char *resolve_unmounted(const struct expected_mounts *mounts, const char *place)
{
    for (int links = 0; links < LINKS_MAX; links++) {
        char target[PATH_MAX];
        const char *written = without_last_slashes(place, mounts->arena);
        if (written[0] != '/' || is_mounted(mounts, written)) {
            return NULL;
        }
        const char *directory = mounts_resolve_parent(written, mounts->arena);
        if (is_mounted(mounts, directory)) {
            return NULL;
        }
        const ssize_t length = readlink(directory, target, sizeof target - 1);
        if (length < 0) {
            return directory;
        }
        target[length] = '\0';
        const int parent_length = target[0] == '/' ? 0 : (int)(strrchr(directory, '/') + 1 - directory);
        place = arena_printf(mounts->arena, "%.*s%s", parent_length, directory, target);
    }
    return NULL; /* a loop of links is no directory */
}

static void expect(struct expected_mounts *mounts, const char *place, const char *origin, bool at_boot)
{
    const char *directory = resolve_unmounted(mounts, place);
    if (directory != NULL) {
        mounts->absent = arena_grow(mounts->arena, mounts->absent, mounts->absent_count, sizeof *mounts->absent);
        mounts->absent[mounts->absent_count++] =
            (struct expected_mount){directory, arena_strdup(mounts->arena, origin), at_boot};
    }
}

static void read_fstab(struct expected_mounts *mounts)
{
    char line[LINE_BYTES];
    struct mntent entry;
    FILE *file = setmntent(FSTAB, "re");
    if (file == NULL) {
        return;
    }
    while (getmntent_r(file, &entry, line, sizeof line) != NULL) {
        expect(mounts, entry.mnt_dir, FSTAB, hasmntopt(&entry, "noauto") == NULL);
    }
    endmntent(file);
}

static bool unit_is_enabled(const char *path, struct arena *arena)
{
    glob_t links = {0};
    const char *pattern = arena_printf(arena, UNIT_DIRECTORIES "/*.{wants,requires}%s", strrchr(path, '/'));
    const bool found = glob(pattern, GLOB_BRACE | GLOB_NOESCAPE | GLOB_NOSORT, NULL, &links) == 0;
    globfree(&links);
    return found;
}

/* Returns the value of a line "Where=…", or NULL. Changes the line. */
static const char *parse_place(char *line)
{
    line += strspn(line, " \t");
    if (!str_prefix(line, "Where")) {
        return NULL;
    }
    line += strlen("Where");
    line += strspn(line, " \t");
    if (*line != '=') {
        return NULL;
    }
    for (char *end = line + strlen(line) - 1; *end == ' ' || *end == '\t'; end--) {
        *end = '\0';
    }
    return line + 1 + strspn(line + 1, " \t");
}

static void read_unit(struct expected_mounts *mounts, const char *path)
{
    struct buf text = {0};
    char *rest = file_read(path, UNIT_BYTES_MAX, &text, ERROR_IGNORED) == STATUS_OK ? text.data : NULL;
    for (char *line; (line = strsep(&rest, "\r\n")) != NULL;) {
        const char *place = parse_place(line);
        if (place != NULL) {
            expect(mounts, place, path, unit_is_enabled(path, mounts->arena));
        }
    }
    buf_free(&text);
}

static void load(struct expected_mounts *mounts)
{
    glob_t units = {0};
    if (mounts->present != NULL) {
        return;
    }
    mounts->present = mounts_read(mounts->arena);
    read_fstab(mounts);
    (void)glob(UNIT_DIRECTORIES "/*.mount", GLOB_BRACE, NULL, &units); /* a failure leaves no paths */
    for (size_t i = 0; i < units.gl_pathc; i++) {
        read_unit(mounts, units.gl_pathv[i]);
    }
    globfree(&units);
}

static bool is_empty(const char *path)
{
    DIR *directory = opendir(path);
    bool empty = directory != NULL;
    for (const struct dirent *entry; empty && (entry = readdir(directory)) != NULL;) {
        empty = str_eq(entry->d_name, ".") || str_eq(entry->d_name, "..");
    }
    if (directory != NULL) {
        closedir(directory);
    }
    return empty;
}

const struct expected_mount *expected_mounts_find_absent(struct expected_mounts *mounts, const char *directory)
{
    char path[PATH_MAX];
    load(mounts);
    if (mounts->absent_count == 0 || realpath(directory, path) == NULL) {
        return NULL;
    }
    const struct mount *holder = mounts_find(mounts->present, path);
    for (const struct expected_mount *one = mounts->absent; one < mounts->absent + mounts->absent_count; one++) {
        const bool has_other_mount = holder != NULL && is_within(holder->directory, one->directory);
        if (is_within(path, one->directory) && !has_other_mount && (one->at_boot || is_empty(path))) {
            return one;
        }
    }
    return NULL;
}

int expected_mounts_trigger(struct expected_mounts *mounts, const char *directory, struct error *err)
{
    char path[PATH_MAX];
    load(mounts);
    const struct mount *holder = realpath(directory, path) != NULL ? mounts_find(mounts->present, path) : NULL;
    if (holder == NULL || !str_eq(holder->type, "autofs")) {
        return STATUS_OK;
    }
    const int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The host has failed to mount \"%.200s\" on demand: %s", path,
                         strerror(errno));
    }
    close(fd);
    return STATUS_OK;
}
