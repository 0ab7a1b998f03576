/* Inspects, selects and wipes this host's disk; see disks.h. */
#include "disks.h"

#include "ceph.h"
#include "programs.h"
#include "server/model/storage/mirror_source.h"
#include <errno.h>
#include <fcntl.h>
#include <glob.h>
#include <linux/fs.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/stat.h>
#include <sys/sysmacros.h>
#include <unistd.h>

/* Prefers the name in /dev/disk/by-id, which survives a change in the order of the devices. */
static char *stable_disk_name(struct arena *arena, const char *path, dev_t device)
{
    glob_t links;
    struct stat info;
    const char *found = path;
    if (str_prefix(path, "/dev/disk/") || glob("/dev/disk/by-id/*", 0, NULL, &links) != 0)
        return arena_strdup(arena, path);
    for (size_t i = 0; i < links.gl_pathc && found == path; i++) {
        if (stat(links.gl_pathv[i], &info) == 0 && S_ISBLK(info.st_mode) && info.st_rdev == device)
            found = links.gl_pathv[i];
    }
    char *name = arena_strdup(arena, found);
    globfree(&links);
    return name;
}

/* Fails with EBUSY if the disk or one of its partitions is in use. */
static int open_exclusively(const char *path)
{
    return open(path, O_RDONLY | O_EXCL | O_CLOEXEC);
}

/* Sets *content to the first signature on the disk, such as "ext4", or to "". */
static int read_signature(struct arena *arena, const char *path, char **content, struct error *err)
{
    struct process_result result = {0};
    const int status = form_run_program(
        (const char *[]){"wipefs", "--no-act", "--noheadings", "--output", "TYPE", path, NULL}, &result, err);
    const char *text = status == STATUS_OK && result.out.data ? result.out.data : "";
    *content = arena_strndup(arena, text, strcspn(text, " \n"));
    process_result_free(&result);
    return status ? error_prefix(err, "cannot inspect %s", path) : STATUS_OK;
}

struct named_disk {
    char *name; /* one that survives a reboot, if there is one */
    char *content;
    dev_t device;
    bool busy;
};

static int inspect_named(struct arena *arena, const char *path, struct named_disk *out, struct error *err)
{
    struct stat info;
    if (path[0] != '/' || stat(path, &info) != 0 || !S_ISBLK(info.st_mode))
        return error_set(err, STATUS_INVALID_ARGUMENT, "%s is not the absolute path of a block device", path);
    out->name = stable_disk_name(arena, path, info.st_rdev);
    out->device = info.st_rdev;
    const int fd = open_exclusively(path);
    out->busy = fd < 0 && errno == EBUSY;
    if (fd >= 0)
        close(fd);
    return read_signature(arena, path, &out->content, err);
}

int disk_inspect(struct form *form, FormFacts *facts, struct error *err)
{
    struct named_disk first = {.content = ""}, second = {.content = ""};
    if (inspect_named(&form->arena, form->disk, &first, err) ||
        (form->mirror && inspect_named(&form->arena, form->mirror, &second, err)))
        return (int)err->code;
    if (form->mirror && first.device == second.device)
        return error_set(err, STATUS_INVALID_ARGUMENT, "a mirror needs two different disks, but %s and %s are the same",
                         form->disk, form->mirror);
    facts->disk =
        form->mirror ? arena_printf(&form->arena, MIRROR_PREFIX "%s,%s", first.name, second.name) : first.name;
    facts->wipe = form->wipe;
    facts->disk_busy = first.busy || second.busy;
    facts->disk_content = *first.content ? first.content : second.content;
    return STATUS_OK;
}

int disk_wipe_if_asked(const struct form *form, struct error *err)
{
    const char *const disks[] = {form->disk, form->mirror, NULL};
    for (const char *const *disk = disks; form->wipe && *disk; disk++) {
        /* Without --force, wipefs refuses a disk that is in use. */
        struct process_result result = {0};
        const int status = form_run_program((const char *[]){"wipefs", "--all", *disk, NULL}, &result, err);
        process_result_free(&result);
        if (status)
            return error_prefix(err, "Cannot wipe %s", *disk);
    }
    return STATUS_OK;
}

/* ---- the filter ---- */

/* A partition is never selected, because some, such as that of a boot loader, hold data without a signature. */
static bool is_partition(struct arena *arena, dev_t device)
{
    return access(arena_printf(arena, "/sys/dev/block/%u:%u/partition", major(device), minor(device)), F_OK) == 0;
}

/* Returns why the filter cannot select this disk, or NULL if it can. */
static const char *reason_to_reject(struct form *form, const char *path)
{
    if (form_ceph_names_disk(form, path))
        return "is for Ceph";
    const struct disk_filter *filter = &form->disk_filter;
    uint64_t size = 0;
    int read_only = 0;
    const int fd = open_exclusively(path);
    if (fd < 0)
        return errno == EBUSY ? "is in use" : "cannot be opened";
    const bool measured = ioctl(fd, BLKGETSIZE64, &size) == 0 && ioctl(fd, BLKROGET, &read_only) == 0;
    close(fd);
    if (!measured || size == 0 || read_only)
        return "is not writable";
    if (size < (uint64_t)filter->min_bytes || size > (uint64_t)filter->max_bytes)
        return size < (uint64_t)filter->min_bytes ? "is too small" : "is too large";
    char *content;
    if (read_signature(&form->arena, path, &content, ERROR_IGNORED))
        return "cannot be inspected";
    return *content ? arena_printf(&form->arena, "contains data (%s)", content) : NULL;
}

/* Lists the whole disks among the paths, each by its first name. */
static size_t list_disks(struct arena *arena, const glob_t *paths, const char ***out)
{
    dev_t *devices = arena_alloc(arena, (paths->gl_pathc + 1) * sizeof *devices);
    size_t count = 0;
    *out = arena_alloc(arena, (paths->gl_pathc + 1) * sizeof **out);
    for (size_t i = 0; i < paths->gl_pathc; i++) {
        struct stat info;
        if (stat(paths->gl_pathv[i], &info) != 0 || !S_ISBLK(info.st_mode) || is_partition(arena, info.st_rdev))
            continue;
        size_t known = 0;
        while (known < count && devices[known] != info.st_rdev)
            known++;
        if (known == count) {
            devices[count] = info.st_rdev;
            (*out)[count++] = arena_strdup(arena, paths->gl_pathv[i]);
        }
    }
    return count;
}

int disk_select(struct form *form, struct error *err)
{
    glob_t paths = {0};
    const char **disks, *selected = NULL, *rejected = "";
    (void)glob(form->disk_filter.path, 0, NULL, &paths); /* a failure leaves no paths */
    const size_t count = list_disks(&form->arena, &paths, &disks);
    globfree(&paths);
    for (size_t i = 0; i < count; i++) {
        const char *reason = reason_to_reject(form, disks[i]);
        if (reason)
            rejected = arena_printf(&form->arena, "%s; %s %s", rejected, disks[i], reason);
        else if (selected)
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "storage.disks matches both %s and %s; narrow it, or name this host's disk", selected,
                             disks[i]);
        else
            selected = disks[i];
    }
    if (!selected)
        return error_set(err, STATUS_FAILED_PRECONDITION, "storage.disks matches no empty disk%s", rejected);
    form->disk = selected;
    return STATUS_OK;
}
