/* `templates`: generates the files in a container that its image's templates describe. A child does this as the
 * container's root, with the volume as its root directory. Paths are resolved inside the container's root file system,
 * so that no link of the guest leads out of it. The files of a virtual machine are returned instead, for its agent. */
#include "instance_metadata.h"
#include "server/helpers/archive/commands.h"
#include "server/lib/templates/metadata.h"
#include "server/lib/templates/render.h"
#include <errno.h>
#include <fcntl.h>
#include <linux/openat2.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

enum { RESULTS_BYTES_MAX = 64 << 20 }; /* for all templates of one start */

struct rendered_file { /* a file that is to be written */
    const char *path;
    struct buf text;
    bool create_only;
};

struct trigger_pass { /* the work for one trigger */
    const char *trigger;
    const json_t *variables;
    int rootfs, templates;
    struct rendered_file *results;
    size_t count, bytes;
    json_t *returned; /* receives the files instead of `rootfs`, or NULL */
};

static int open_in_root(const struct trigger_pass *pass, const char *path, int flags)
{
    return helper__open_within(pass->rootfs, path, flags, 0644, RESOLVE_IN_ROOT | RESOLVE_NO_MAGICLINKS);
}

/* Decides whether to write the file. An existing file is kept if its template is create-only. */
static int check_target(const struct trigger_pass *pass, const char *path, bool create_only, bool *write,
                        struct error *err)
{
    struct stat st;
    int file = open_in_root(pass, path, O_PATH);
    *write = true;
    if (file < 0 && errno != ENOENT) {
        return error_errno(err, errno, "Failed to inspect the file");
    }
    int link = file < 0 ? open_in_root(pass, path, O_PATH | O_NOFOLLOW) : -1; /* the link may be dangling */
    bool there = file >= 0 || link >= 0, regular = file < 0 || (fstat(file, &st) == 0 && S_ISREG(st.st_mode));
    if (file >= 0) {
        close(file);
    }
    if (link >= 0) {
        close(link);
    }
    *write = !there || !create_only;
    return regular || !*write ? STATUS_OK
                              : error_set(err, STATUS_FAILED_PRECONDITION, "it exists and is not a regular file");
}

static int read_template(const struct trigger_pass *pass, const char *name, struct buf *text, struct error *err)
{
    char what[160];
    int file =
        helper__open_within(pass->templates, name, O_RDONLY | O_NONBLOCK, 0, RESOLVE_BENEATH | RESOLVE_NO_SYMLINKS);
    if (file < 0) {
        return error_errno(err, errno, "Failed to open the template file \"%.100s\"", name);
    }
    snprintf(what, sizeof(what), "the template file \"%.100s\"", name);
    return helper__read_small(file, what, RENDER_TEXT_BYTES_MAX, text, err);
}

static int render_file(struct trigger_pass *pass, const char *path, const json_t *template, struct error *err)
{
    const char *name = json_string_value(json_object_get(template, "template"));
    struct buf text = {0}, out = {0};
    json_t *variables = json_copy((json_t *)(uintptr_t)pass->variables);
    json_object_set_new(variables, "trigger", json_string(pass->trigger));
    json_object_set_new(variables, "path", json_string(path));
    json_object_set(variables, "properties", json_object_get(template, "properties"));
    int status = read_template(pass, name, &text, err);
    if (status == STATUS_OK &&
        template_render(text.data ? text.data : "", text.len, variables, &out, err) != STATUS_OK) {
        status = error_prefix(err, "%.100s", name);
    }
    json_decref(variables);
    buf_free(&text);
    pass->bytes += out.len;
    if (status == STATUS_OK && pass->bytes > RESULTS_BYTES_MAX) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "The generated files together are larger than %d bytes",
                           RESULTS_BYTES_MAX);
    }
    if (status != STATUS_OK) {
        buf_free(&out);
        return status;
    }
    pass->results[pass->count++] =
        (struct rendered_file){path, out, json_is_true(json_object_get(template, "create_only"))};
    return STATUS_OK;
}

static bool is_due(const json_t *template, const char *trigger)
{
    size_t i;
    const json_t *when;
    json_array_foreach(json_object_get(template, "when"), i, when)
    {
        if (str_eq(json_string_value(when), trigger)) {
            return true;
        }
    }
    return false;
}

/* Creates the file's parent directories. */
static int make_parents(const struct trigger_pass *pass, const char *path, struct error *err)
{
    char *folder = xstrdup(path);
    int status = STATUS_OK, parent = dup(pass->rootfs);
    for (char *name = folder, *end; status == STATUS_OK && (end = strchr(name, '/')); name = end + 1) {
        *end = '\0';
        int next = *name ? open_in_root(pass, folder, O_PATH | O_DIRECTORY) : dup(parent);
        if (next < 0 && errno == ENOENT && mkdirat(parent, name, 0755) == 0) {
            next = open_in_root(pass, folder, O_PATH | O_DIRECTORY);
        }
        if (next < 0) {
            status = error_errno(err, errno, "Failed to create the directory \"%.200s\"", folder);
        } else {
            close(parent);
            parent = next;
        }
        *end = '/';
    }
    close(parent);
    free(folder);
    return status;
}

static int write_result(const struct trigger_pass *pass, const struct rendered_file *result, struct error *err)
{
    int status = make_parents(pass, result->path, err);
    if (status != STATUS_OK) {
        return status;
    }
    int file = open_in_root(pass, result->path, O_WRONLY | O_CREAT | O_TRUNC | O_NOCTTY);
    if (file < 0) { /* EPERM: chattr has locked the file, in order to keep its content */
        return errno == EPERM ? STATUS_OK : error_errno(err, errno, "Failed to open the file");
    }
    for (size_t done = 0; status == STATUS_OK && done < result->text.len;) {
        ssize_t n = write(file, result->text.data + done, result->text.len - done);
        if (n < 0 && errno != EINTR) {
            status = error_errno(err, errno, "Failed to write the file");
        }
        done += n > 0 ? (size_t)n : 0;
    }
    /* Files of the "start" trigger are written again after a crash. The others are not, so they are synced. */
    if (status == STATUS_OK && !str_eq(pass->trigger, "start") && fsync(file) < 0) {
        status = error_errno(err, errno, "Failed to write the file");
    }
    close(file);
    return status;
}

static void return_result(const struct trigger_pass *pass, const struct rendered_file *result)
{
    char *data = base64_encode(result->text.len > 0 ? result->text.data : "", result->text.len);
    json_array_append_new(pass->returned,
                          json_pack("{s:s+, s:s, s:b, s:b}", "path", "/", result->path, "data", data, "create_only",
                                    result->create_only, "once", !str_eq(pass->trigger, "start")));
    free(data);
}

/* Renders all templates before it writes any, so that a failing template changes nothing. */
static int run_pass(struct trigger_pass *pass, const json_t *templates, struct error *err)
{
    const char *path;
    json_t *template;
    int status = STATUS_OK;
    json_object_foreach((json_t *)(uintptr_t)templates, path, template)
    {
        const char *inside = path + strspn(path, "/");
        bool write = is_due(template, pass->trigger);
        if (write && pass->returned == NULL) {
            bool create_only = json_is_true(json_object_get(template, "create_only"));
            status = check_target(pass, inside, create_only, &write, err);
        }
        if (status == STATUS_OK && write) {
            status = render_file(pass, path, template, err);
        }
        if (status != STATUS_OK) {
            return error_prefix(err, "Failed to apply the template of \"%.200s\"", path);
        }
    }
    for (size_t i = 0; i < pass->count; i++) {
        pass->results[i].path += strspn(pass->results[i].path, "/");
        if (pass->returned != NULL) {
            return_result(pass, &pass->results[i]);
        } else if (write_result(pass, &pass->results[i], err) != STATUS_OK) {
            return error_prefix(err, "Failed to apply the template of \"/%.200s\"", pass->results[i].path);
        }
    }
    return STATUS_OK;
}

static int run_passes(const json_t *in, const json_t *templates, int rootfs, int files, json_t *out, struct error *err)
{
    if (json_is_true(json_object_get(in, "return_files"))) {
        json_object_set_new(out, "files", json_array());
    }
    size_t i;
    const json_t *trigger;
    json_array_foreach(json_object_get(in, "triggers"), i, trigger)
    {
        struct trigger_pass pass = {.trigger = json_string_value(trigger),
                                    .variables = json_object_get(in, "variables"),
                                    .rootfs = rootfs,
                                    .templates = files,
                                    .returned = json_object_get(out, "files"),
                                    .results = xcalloc(json_object_size(templates) + 1, sizeof(*pass.results))};
        const int status = run_pass(&pass, templates, err);
        for (size_t k = 0; k < pass.count; k++) {
            buf_free(&pass.results[k].text);
        }
        free(pass.results);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return STATUS_OK;
}

static int apply_templates(void *ud, json_t *out, struct error *err)
{
    json_t *metadata = NULL;
    int status = helper__read_description(&metadata, err);
    const json_t *templates = json_object_get(metadata, "templates");
    if (status == STATUS_OK && json_object_size(templates) > 0) {
        int rootfs = open("rootfs", O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
        int files = open("templates", O_PATH | O_DIRECTORY | O_NOFOLLOW | O_CLOEXEC);
        status = rootfs < 0 || files < 0 ? error_errno(err, errno, "Failed to open the templates of the instance")
                                         : run_passes(ud, templates, rootfs, files, out, err);
        if (rootfs >= 0) {
            close(rootfs);
        }
        if (files >= 0) {
            close(files);
        }
    }
    json_decref(metadata);
    return status;
}

/* Input: "volume" and "size" (helper__query_volume), "triggers" in order, and the templates' "variables".
 * With "return_files", the answer has "files", each with "path", "data" in base64, "create_only" and "once". */
int helper__templates(const json_t *in, json_t *out, struct error *err)
{
    return helper__query_volume(in, apply_templates, (void *)(uintptr_t)in, out, err);
}
