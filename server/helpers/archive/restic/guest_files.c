/* See guest_files.h. */
#include "guest_files.h"

#include "proto/core/cleanup.h"
#include "proto/core/file_name.h"
#include "proto/core/time_units.h"
#include <mntent.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>

enum {
    FILE_SYSTEMS_MAX = 1000,
    FSTAB_BYTES_MAX = 1 << 20,
    PAGE_ENTRIES_MAX = 1000,
    PAGE_BYTES = 400 << 10, /* of names and targets, each of whose bytes may take six in JSON */
    TIME_SIZE = 48,
};
#define LAST_TIME_S INT64_C(253402300799) /* the end of the year 9999 */
#define DEVICES "/dev/"
#define SUBVOLUME "btrfsvol:" /* precedes a device, a slash and the path of a subvolume */

static void free_list(char ***list)
{
    guestfs_library__free_list(*list);
}

static const char *last_error(const struct guest_files *files)
{
    const char *text = files->library.last_error(files->handle);
    return text != NULL ? text : "libguestfs has failed";
}

static int refuse_path(struct error *err)
{
    return error_set(err, STATUS_NOT_FOUND, "The backup has no such directory; symbolic links are not followed");
}

static int fail(const struct guest_files *files, struct error *err)
{
    const int why = files->library.last_errno(files->handle);
    if (why == ENOENT || why == ENOTDIR || why == ELOOP) {
        return refuse_path(err);
    }
    return error_set(err, STATUS_INTERNAL, "Failed to read the disk: %.300s", last_error(files));
}

static bool is_within(const char *path, const char *directory)
{
    return str_prefix(path, directory) && (path[strlen(directory)] == '\0' || path[strlen(directory)] == '/');
}

/* ---- the views ---- */

static struct guest_view *add_view(struct guest_files *files, const char *path)
{
    files->views = arena_grow(&files->arena, files->views, files->view_count, sizeof *files->views);
    files->views[files->view_count] = (struct guest_view){.path = path};
    return &files->views[files->view_count++];
}

static void add_mount(struct guest_files *files, struct guest_view *view, const char *point, const char *device)
{
    view->mounts = arena_grow(&files->arena, view->mounts, view->count, sizeof *view->mounts);
    view->mounts[view->count++] = (struct guest_mount){str_eq(point, "/") ? "" : arena_strdup(&files->arena, point),
                                                       arena_strdup(&files->arena, device)};
}

static int compare_points(const void *left, const void *right)
{
    return strcmp(((const struct guest_mount *)left)->point, ((const struct guest_mount *)right)->point);
}

/* An fstab may write a subvolume's path with a leading slash, which the name of a system lacks. */
static bool is_same_device(const char *left, const char *right)
{
    for (; *left != '\0' && *left == *right; left++, right++) {
        if (*left == '/') {
            left += strspn(left, "/") - 1;
            right += strspn(right, "/") - 1;
        }
    }
    return *left == *right;
}

static bool is_own_root(const struct guest_files *files, const char *system)
{
    AUTO(free_list) char **pairs = files->library.inspect_get_mountpoints(files->handle, system);
    for (size_t i = 0; pairs != NULL && pairs[i] != NULL && pairs[i + 1] != NULL; i += 2) {
        if (str_eq(pairs[i], "/") && is_same_device(pairs[i + 1], system)) {
            return true;
        }
    }
    return false;
}

/* libguestfs takes each btrfs snapshot of a root for another system, but its fstab names the original. Returns NULL
 * unless one system remains. */
static const char *choose_system(const struct guest_files *files, char *const *systems)
{
    const char *chosen = NULL;
    if (systems[0] == NULL || systems[1] == NULL) {
        return systems[0];
    }
    for (; *systems != NULL; systems++) {
        if (is_own_root(files, *systems)) {
            if (chosen != NULL) {
                return NULL;
            }
            chosen = *systems;
        }
    }
    return chosen;
}

/* A disk whose system cannot be recognized still has its file systems. */
static void add_system_mounts(struct guest_files *files, struct guest_view *root)
{
    AUTO(free_list) char **systems = files->library.inspect_os(files->handle);
    const char *system = systems != NULL ? choose_system(files, systems) : NULL;
    if (system == NULL) {
        return;
    }
    AUTO(free_list) char **pairs = files->library.inspect_get_mountpoints(files->handle, system);
    for (size_t i = 0; pairs != NULL && pairs[i] != NULL && pairs[i + 1] != NULL; i += 2) {
        add_mount(files, root, pairs[i], pairs[i + 1]);
    }
    root->lacks_mounts = root->count > 0;
    if (root->count > 1) {
        qsort(root->mounts, root->count, sizeof *root->mounts, compare_points);
    }
}

/* The device of a btrfs stands for its default subvolume, which need not contain the others. */
static void add_file_system(struct guest_files *files, const char *device, const char *type)
{
    const char *path = arena_printf(&files->arena, "/" GUEST_FILE_SYSTEMS "/%s", device + strlen(DEVICES));
    add_mount(files, add_view(files, path), "/",
              str_eq(type, "btrfs") ? arena_printf(&files->arena, SUBVOLUME "%s//", device) : device);
}

static int find_views(struct guest_files *files, struct error *err)
{
    AUTO(free_list) char **pairs = files->library.list_filesystems(files->handle);
    if (pairs == NULL) {
        return error_set(err, STATUS_INTERNAL, "Failed to list the disk's file systems: %.300s", last_error(files));
    }
    const char *last = NULL;
    add_view(files, "");
    for (size_t i = 0; pairs[i] != NULL && pairs[i + 1] != NULL; i += 2) {
        if (files->view_count > FILE_SYSTEMS_MAX) {
            return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The disk has more than %d file systems",
                             FILE_SYSTEMS_MAX);
        }
        if (str_prefix(pairs[i], DEVICES) && !str_eq(pairs[i + 1], "swap") && !str_eq(pairs[i + 1], "unknown")) {
            add_file_system(files, pairs[i], pairs[i + 1]);
            last = pairs[i];
        }
    }
    if (files->view_count == 1) {
        return error_set(err, STATUS_FAILED_PRECONDITION, "The disk has no file system that libguestfs recognizes");
    }
    add_system_mounts(files, &files->views[0]);
    if (files->views[0].count == 0 && files->view_count == 2) {
        add_mount(files, &files->views[0], "/", last);
    }
    return STATUS_OK;
}

int guest_files__open(struct guest_files *files, const char *disk, struct error *err)
{
    const struct guestfs_library *library = &files->library;
    arena_init(&files->arena);
    files->handle = library->create();
    if (files->handle == NULL) {
        return error_errno(err, errno, "Failed to start libguestfs");
    }
    library->set_error_handler(files->handle, NULL, NULL);
    if (library->config(files->handle, "-sandbox", "on,obsolete=deny,elevateprivileges=deny,spawn=deny") < 0 ||
        library->add_drive_opts(files->handle, disk, GUESTFS_DRIVE_READ_ONLY, 1, GUESTFS_DRIVE_FORMAT, "raw",
                                GUESTFS_LAST_OPTION) < 0 ||
        library->launch(files->handle) < 0) {
        const char *cause = last_error(files);
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "Failed to start the machine of libguestfs, which libguestfs-test-tool can examine: %.*s",
                         (int)strcspn(cause, "\n"), cause);
    }
    return find_views(files, err);
}

static int mount_view(struct guest_files *files, struct guest_view *view, struct error *err)
{
    if (files->mounted == view) {
        return STATUS_OK;
    }
    files->mounted = NULL;
    if (files->library.umount_all(files->handle) < 0) {
        return fail(files, err);
    }
    for (struct guest_mount *mount = view->mounts; mount < view->mounts + view->count; mount++) {
        if (mount->failure == NULL &&
            files->library.mount_ro(files->handle, mount->device, *mount->point != '\0' ? mount->point : "/") < 0) {
            mount->failure = arena_strdup(&files->arena, last_error(files));
        }
    }
    files->mounted = view;
    return STATUS_OK;
}

static bool has_point(const struct guest_view *view, const char *point)
{
    for (size_t i = 0; i < view->count; i++) {
        if (str_eq(view->mounts[i].point, str_eq(point, "/") ? "" : point)) {
            return true;
        }
    }
    return false;
}

static bool names_device(const char *source)
{
    return str_prefix(source, DEVICES) || str_prefix(source, "UUID=") || str_prefix(source, "LABEL=") ||
           str_prefix(source, "PARTUUID=") || str_prefix(source, "PARTLABEL=");
}

/* libguestfs leaves out the entries of the fstab whose devices it does not find. Their files would seem to be lost. */
static void add_missing_mounts(struct guest_files *files, struct guest_view *root)
{
    size_t size = 0;
    AUTO(free_memory) char *table = files->library.pread(files->handle, "/etc/fstab", FSTAB_BYTES_MAX, 0, &size);
    FILE *lines = table != NULL && size > 0 ? fmemopen(table, size, "r") : NULL;
    if (lines == NULL) {
        return;
    }
    for (const struct mntent *entry; (entry = getmntent(lines)) != NULL;) {
        if (names_device(entry->mnt_fsname) && *entry->mnt_dir == '/' && !has_point(root, entry->mnt_dir) &&
            hasmntopt(entry, "noauto") == NULL) {
            add_mount(files, root, entry->mnt_dir, entry->mnt_fsname);
            root->mounts[root->count - 1].failure = "it was not found";
        }
    }
    (void)fclose(lines); /* it was only read */
}

/* Returns NULL for the directories above the views. */
static struct guest_view *find_view(const struct guest_files *files, const char *path)
{
    for (size_t i = 1; i < files->view_count; i++) {
        if (is_within(path, files->views[i].path)) {
            return &files->views[i];
        }
    }
    return files->views[0].count > 0 && !is_within(path, "/" GUEST_FILE_SYSTEMS) ? &files->views[0] : NULL;
}

/* Mounts the view, and sets *inner to the path in it. Below a mount that has failed, the files would be others. */
static int enter_view(struct guest_files *files, struct guest_view *view, const char *path, const char **inner,
                      struct error *err)
{
    *inner = path + strlen(view->path);
    if (mount_view(files, view, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (view->lacks_mounts) {
        view->lacks_mounts = false;
        add_missing_mounts(files, view);
    }
    for (const struct guest_mount *mount = view->mounts; mount < view->mounts + view->count; mount++) {
        if (mount->failure != NULL && is_within(*inner, mount->point)) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "The path lies on %.100s, which is on another disk, encrypted or damaged: %.200s",
                             mount->device, mount->failure);
        }
    }
    *inner = **inner != '\0' ? *inner : "/";
    return STATUS_OK;
}

/* ---- lists ---- */

struct page {
    const char *name, *after; /* as in guest_files__list() */
    char *names[PAGE_ENTRIES_MAX + 1];
    size_t count;
    bool has_more;
};

static int compare_names(const void *left, const void *right)
{
    return strcmp(*(char *const *)left, *(char *const *)right);
}

/* Sorts the names, and borrows them. */
static void choose_page(struct page *page, char **names, size_t count)
{
    if (count > 1) {
        qsort(names, count, sizeof *names, compare_names);
    }
    for (size_t i = 0; i < count && !page->has_more; i++) {
        const bool is_wanted = strcmp(names[i], page->after) > 0 && (i == 0 || !str_eq(names[i], names[i - 1])) &&
                               (*page->name == '\0' || str_eq(names[i], page->name));
        page->has_more = is_wanted && page->count == PAGE_ENTRIES_MAX;
        if (is_wanted && !page->has_more) {
            page->names[page->count++] = names[i];
        }
    }
}

static json_t *as_text(const char *name)
{
    AUTO(free_memory) char *text = file_name_to_text(name);
    return json_string(text);
}

static json_t *describe(const char *name, const struct guestfs_stat *st, const char *target)
{
    const mode_t mode = (mode_t)st->mode;
    const char *other = S_ISDIR(mode) ? "directory" : S_ISLNK(mode) ? "symlink" : "other";
    const bool has_time = st->modified_s >= TIME_YEAR_ONE_S && st->modified_s <= LAST_TIME_S && st->modified_ns >= 0 &&
                          st->modified_ns < NS_PER_S;
    char modified[TIME_SIZE];
    time_rfc3339_parts(has_time ? st->modified_s : 0, has_time ? (int32_t)st->modified_ns : 0, modified,
                       sizeof modified);
    return json_pack("{s:o, s:s, s:I, s:I, s:I, s:I, s:s, s:o}", "name", as_text(name), "type",
                     S_ISREG(mode) ? "file" : other, "size", (json_int_t)(S_ISREG(mode) ? st->size : 0), "mode",
                     (json_int_t)(mode & ALLPERMS), "uid", (json_int_t)(uint32_t)st->uid, "gid",
                     (json_int_t)(uint32_t)st->gid, "modified_at", modified, "link_target", as_text(target));
}

/* `stats` is NULL if the names are those of the directories above the views. */
static void describe_page(const struct guest_files *files, const char *directory, const struct page *page,
                          const struct guestfs_stats *stats, json_t *out)
{
    static const struct guestfs_stat above = {.mode = S_IFDIR | 0555};
    json_t *entries = json_array();
    size_t i = 0;
    for (size_t bytes = 0; i < page->count && bytes < PAGE_BYTES; i++) {
        const char *name = page->names[i];
        const bool is_above = stats == NULL || (files->mounted == files->views && str_eq(directory, "/") &&
                                                str_eq(name, GUEST_FILE_SYSTEMS));
        const struct guestfs_stat *st = is_above ? &above : &stats->items[i];
        AUTO(free_memory) char *path = xasprintf("%s/%s", directory, name);
        AUTO(free_memory) char *target = S_ISLNK(st->mode) ? files->library.readlink(files->handle, path) : NULL;
        json_array_append_new(entries, describe(name, st, target != NULL ? target : ""));
        bytes += strlen(name) + (target != NULL ? strlen(target) : 0);
    }
    if (i < page->count || page->has_more) {
        json_object_set_new(out, "next", as_text(page->names[i - 1]));
    }
    json_object_set_new(out, "files", entries);
}

static int list_above_views(const struct guest_files *files, const char *directory, struct page *page, json_t *out,
                            struct error *err)
{
    AUTO(free_list) char **names = xcalloc(files->view_count, sizeof *names);
    size_t count = 0;
    for (size_t i = 1; i < files->view_count; i++) {
        if (is_within(files->views[i].path, directory)) {
            const char *name = files->views[i].path + strlen(directory) + 1;
            names[count++] = xasprintf("%.*s", (int)strcspn(name, "/"), name);
        }
    }
    if (count == 0) {
        return error_set(err, STATUS_NOT_FOUND,
                         "The backup has no such directory; its file systems are in /" GUEST_FILE_SYSTEMS);
    }
    choose_page(page, names, count);
    describe_page(files, directory, page, NULL, out);
    return STATUS_OK;
}

static int list_mounted(const struct guest_files *files, const char *directory, struct page *page, json_t *out,
                        struct error *err)
{
    AUTO(free_memory) char *real = files->library.realpath(files->handle, directory);
    if (real != NULL && !str_eq(real, directory)) {
        return refuse_path(err);
    }
    AUTO(free_list) char **names = real != NULL ? files->library.ls(files->handle, directory) : NULL;
    if (names == NULL) {
        return fail(files, err);
    }
    size_t count = 0;
    while (names[count] != NULL) {
        count++;
    }
    if (files->mounted == files->views && str_eq(directory, "/")) {
        names = xrealloc(names, (count + 2) * sizeof *names);
        names[count++] = xstrdup(GUEST_FILE_SYSTEMS);
        names[count] = NULL;
    }
    choose_page(page, names, count);
    struct guestfs_stats *stats = files->library.lstatnslist(files->handle, directory, page->names);
    if (stats == NULL || stats->count != page->count) {
        return fail(files, err);
    }
    describe_page(files, directory, page, stats, out);
    files->library.free_statns_list(stats);
    return STATUS_OK;
}

int guest_files__list(struct guest_files *files, const char *directory, const char *name, const char *after,
                      json_t *out, struct error *err)
{
    struct page page = {.name = name, .after = after};
    struct guest_view *view = find_view(files, directory);
    const char *inner = NULL;
    if (view == NULL) {
        return list_above_views(files, directory, &page, out, err);
    }
    if (enter_view(files, view, directory, &inner, err) != STATUS_OK) {
        return (int)err->code;
    }
    return list_mounted(files, inner, &page, out, err);
}

/* ---- contents ---- */

int guest_files__read(struct guest_files *files, const char *path, int64_t offset, size_t length, struct buf *out,
                      struct error *err)
{
    struct guest_view *view = find_view(files, path);
    const char *inner = NULL;
    if (view == NULL) {
        return refuse_path(err);
    }
    if (enter_view(files, view, path, &inner, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t size = 1; size > 0 && out->len < length;) {
        AUTO(free_memory)
        char *data =
            files->library.pread(files->handle, inner, (int)(length - out->len), offset + (int64_t)out->len, &size);
        if (data == NULL) {
            return fail(files, err);
        }
        buf_add(out, data, size);
    }
    return STATUS_OK;
}
