/* covey-download: see README.md. It reads JSON on standard input and writes JSON on standard output. It drops its
 * privileges before it reads anything from another server. The pipe, the files to send and the host's certificate
 * authorities are opened before that. */
#include "download.h"
#include "notify.h"
#include "proto/core/json_text.h"
#include "registry.h"
#include "store.h"
#include <errno.h>
#include <fcntl.h>
#include <grp.h>
#include <signal.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    NOBODYS_ID = 65533, /* as in covey-instance; no service runs as this user */
    INPUT_BYTES_MAX = 4 << 20,
    MEMORY_BYTES_MAX = 1 << 30, /* address space; the product list of a large server needs a part of it */
};
#define FILE_BYTES_MAX (INT64_C(64) << 30)

/* A backup directory belongs to root, so its commands keep that user. They reach no server, and parse no file. */
static int drop_privileges(const json_t *in, struct error *err)
{
    const bool keeps_user = store_is_directory(in), writes_file = keeps_user || *json_text(in, "append_to") != '\0';
    const struct rlimit none = {0, 0};
#if !defined(__SANITIZE_ADDRESS__) && !defined(__SANITIZE_THREAD__)
    const struct rlimit memory = {MEMORY_BYTES_MAX, MEMORY_BYTES_MAX};
    if (setrlimit(RLIMIT_AS, &memory) < 0) {
        return error_errno(err, errno, "Failed to limit the memory");
    }
#endif
    if (setrlimit(RLIMIT_CORE, &none) < 0 || (!writes_file && setrlimit(RLIMIT_FSIZE, &none) < 0) ||
        (geteuid() == 0 && !keeps_user &&
         (setgroups(0, NULL) < 0 || setresgid(NOBODYS_ID, NOBODYS_ID, NOBODYS_ID) < 0 ||
          setresuid(NOBODYS_ID, NOBODYS_ID, NOBODYS_ID) < 0)) ||
        prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) < 0 || prctl(PR_SET_PDEATHSIG, SIGKILL) < 0) {
        return error_errno(err, errno, "Failed to drop root privileges");
    }
    return STATUS_OK;
}

/* ---- fetch: frames of {file, length} and data; the first has the number of files and no data ---- */

struct fetch_state {
    int pipe;
    unsigned file, files;
    bool began;
    struct form *form;
    bool is_form;
    size_t parsed[DOWNLOAD_FILES_MAX], written[DOWNLOAD_FILES_MAX]; /* of each file in a form */
    struct web_answer answer;
};

static int write_to_pipe(int fd, const void *data, size_t len, struct error *err)
{
    for (size_t done = 0; done < len;) {
        const ssize_t n = write(fd, (const char *)data + done, len - done);
        if (n < 0 && errno != EINTR) {
            return error_errno(err, errno, "The download was cancelled");
        }
        done += n > 0 ? (size_t)n : 0;
    }
    return STATUS_OK;
}

static int write_frame(const struct fetch_state *in, unsigned file, const void *data, size_t len, struct error *err)
{
    const uint32_t head[2] = {file, (uint32_t)len};
    if (write_to_pipe(in->pipe, head, sizeof head, err) != STATUS_OK) {
        return (int)err->code;
    }
    return write_to_pipe(in->pipe, data, len, err);
}

static int on_part(void *ud, unsigned part, const void *data, size_t len, struct error *err)
{
    struct fetch_state *in = ud;
    covey_assert(part < DOWNLOAD_FILES_MAX);
    const size_t known = in->written[part] - in->parsed[part];
    in->parsed[part] += len;
    if (known >= len) {
        return STATUS_OK;
    }
    in->written[part] = in->parsed[part];
    return write_frame(in, part, (const char *)data + known, len - known, err);
}

/* Each response has another boundary, so a form is parsed again, and on_part() skips what it has written. */
static bool rewind_form(void *ud)
{
    struct fetch_state *in = ud;
    unsigned parts = 0;
    if (in->form != NULL) {
        form_end(in->form, &parts, ERROR_IGNORED);
        in->form = NULL;
        memset(in->parsed, 0, sizeof in->parsed);
    }
    return in->is_form;
}

static int on_body(void *ud, const void *data, size_t len, struct error *err)
{
    struct fetch_state *in = ud;
    if (!in->began) {
        in->began = true;
        in->form = in->files == 1 ? form_begin(in->answer.type, on_part, in) : NULL;
        in->is_form = in->form != NULL;
        if (write_frame(in, in->form != NULL ? 2 : in->files, "", 0, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (in->is_form && in->form == NULL && (in->form = form_begin(in->answer.type, on_part, in)) == NULL) {
        return error_set(err, STATUS_DATA_LOSS, "The image has changed during the download");
    }
    return in->form != NULL ? form_add(in->form, data, len, err) : write_frame(in, in->file, data, len, err);
}

static int fetch_image(const json_t *in, json_t *out, struct error *err)
{
    struct fetch_state work = {.pipe = (int)json_integer_value(json_object_get(in, "fd"))};
    const json_t *files = json_object_get(in, "files");
    int status = STATUS_OK;
    work.files = (unsigned)json_array_size(files);
    if (work.files < 1 || work.files > DOWNLOAD_FILES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "An image must have one or two files");
    }
    web_be_patient(work.pipe);
    for (work.file = 0; work.file < work.files && status == STATUS_OK; work.file++) {
        const json_t *file = json_array_get(files, work.file);
        const int64_t size = json_integer_value(json_object_get(file, "size"));
        const struct web_download download = {.url = json_text(file, "url"),
                                              .sink = on_body,
                                              .rewind = rewind_form,
                                              .ud = &work,
                                              .bytes_max = size >= 0 ? size : 2 * FILE_BYTES_MAX};
        status = web_get(&download, &work.answer, err);
    }
    if (work.form == NULL) {
        return status;
    }
    unsigned parts = 0;
    if (status != STATUS_OK) {
        form_end(work.form, &parts, ERROR_IGNORED);
        return status;
    }
    if (form_end(work.form, &parts, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (parts != 2) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The image's multipart body must have two files");
    }
    return STATUS_OK;
}

/* ---- fetch-layers: the layers of an image in a registry, without frames ---- */

static int on_layer_data(void *ud, const void *data, size_t len, struct error *err)
{
    return write_to_pipe(*(const int *)ud, data, len, err);
}

static int fetch_layers(const json_t *in, json_t *out, struct error *err)
{
    int pipe = (int)json_integer_value(json_object_get(in, "fd"));
    web_be_patient(pipe);
    return registry_fetch(in, on_layer_data, &pipe, err);
}

/* ---- resolve and push ---- */

static int resolve_image(const json_t *in, json_t *out, struct error *err)
{
    const char *protocol = json_text(in, "protocol");
    json_t *image = NULL;
    int status;
    if (strcmp(protocol, "simplestreams") == 0) {
        status = streams_resolve(in, &image, err);
    } else if (strcmp(protocol, "oci") == 0) {
        status = registry_resolve(in, &image, err);
    } else if (strcmp(protocol, "direct") == 0) {
        status = direct_resolve(in, &image, err);
    } else if (strcmp(protocol, "lxd") == 0 || *protocol == '\0') {
        status = lxd_resolve(in, &image, err);
    } else {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Unsupported protocol: %.64s", protocol);
    }
    json_object_set_new(out, "image", image);
    return status;
}

/* Lists a simplestreams server's images that have an alias and the given "architecture". */
static int list_catalog(const json_t *in, json_t *out, struct error *err)
{
    json_t *images = NULL, *catalog = json_array();
    const int status = streams_list(json_text(in, "server"), NULL, &images, err);
    for (size_t i = 0; i < json_array_size(images); i++) {
        const json_t *image = json_array_get(images, i);
        json_t *aliases = json_object_get(image, "aliases");
        if (json_array_size(aliases) > 0 && str_eq(json_text(image, "architecture"), json_text(in, "architecture"))) {
            json_array_append_new(catalog,
                                  json_pack("{s:O, s:s, s:s, s:O}", "aliases", aliases, "description",
                                            json_text(json_object_get(image, "properties"), "description"), "type",
                                            json_text(image, "type"), "size", json_object_get(image, "size")));
        }
    }
    json_decref(images);
    json_object_set_new(out, "images", catalog);
    return status;
}

static int push_image(const json_t *in, json_t *out, struct error *err)
{
    struct web_upload files[DOWNLOAD_FILES_MAX] = {0};
    const json_t *list = json_object_get(in, "sends"), *one;
    size_t i, count = 0;
    json_array_foreach((json_t *)(uintptr_t)list, i, one)
    {
        struct stat st;
        if (count == DOWNLOAD_FILES_MAX) {
            break;
        }
        files[count] = (struct web_upload){.name = json_text(one, "name"),
                                           .fd = (int)json_integer_value(json_object_get(one, "fd"))};
        if (fstat(files[count].fd, &st) < 0) {
            return error_errno(err, errno, "Failed to read the image");
        }
        files[count++].size = st.st_size;
    }
    web_be_patient(-1);
    return lxd_push(in, files, count, err);
}

/* Replaces "data", which is in base64, by a file in memory. */
static int open_data(json_t *in, struct error *err)
{
    size_t len = 0;
    uint8_t *data = base64_decode(json_text(in, "data"), &len);
    const int fd = memfd_create("data", MFD_CLOEXEC);
    const int status = data != NULL && fd >= 0 && write(fd, data, len) == (ssize_t)len
                           ? STATUS_OK
                           : error_errno(err, errno, "Failed to buffer the object");
    json_object_set_new(in, "fd", json_integer(fd));
    json_object_del(in, "data");
    free(data);
    return status;
}

/* Opens the local files while the process is still root, and replaces their paths by descriptors. */
static int open_files(json_t *in, struct error *err)
{
    size_t i;
    json_t *one;
    if (*json_text(in, "stream") != '\0') {
        const int fd = open(json_text(in, "stream"), O_WRONLY | O_CLOEXEC);
        if (fd < 0) {
            return error_errno(err, errno, "Failed to open the pipe");
        }
        json_object_set_new(in, "fd", json_integer(fd));
    }
    const bool appends = *json_text(in, "append_to") != '\0';
    const char *backup = json_text(in, appends ? "append_to" : "read_from");
    if (*backup != '\0') {
        const int fd = open(backup, (appends ? O_WRONLY | O_APPEND : O_RDONLY) | O_CLOEXEC | O_NOFOLLOW);
        if (fd < 0) {
            return error_errno(err, errno, "Failed to open the backup's file");
        }
        json_object_set_new(in, "fd", json_integer(fd));
    }
    json_array_foreach(json_object_get(in, "sends"), i, one)
    {
        const int fd = open(json_text(one, "path"), O_RDONLY | O_CLOEXEC | O_NOFOLLOW);
        if (fd < 0) {
            return error_errno(err, errno, "Failed to open the image");
        }
        json_object_set_new(one, "fd", json_integer(fd));
    }
    return *json_text(in, "data") != '\0' ? open_data(in, err) : STATUS_OK;
}

static json_t *read_command(struct error *err)
{
    struct buf text = {0};
    json_error_t why;
    char part[65536];
    for (ssize_t n = 1; n > 0 && text.len <= INPUT_BYTES_MAX;) {
        n = read(STDIN_FILENO, part, sizeof part);
        buf_add(&text, part, n > 0 ? (size_t)n : 0);
    }
    json_t *in = json_loadb(text.data != NULL ? text.data : "", text.len, 0, &why);
    buf_free(&text);
    if (!json_is_object(in)) {
        error_set(err, STATUS_INVALID_ARGUMENT, "Command is not a JSON object");
    }
    return in;
}

int main(int argc, char **argv)
{
    static const struct {
        const char *name;
        int (*run)(const json_t *in, json_t *out, struct error *err);
    } commands[] = {{"resolve", resolve_image},
                    {"catalog", list_catalog},
                    {"fetch", fetch_image},
                    {"push", push_image},
                    {"request", web_request},
                    {"notify", notify_send},
                    {"s3-list", store_list},
                    {"s3-delete", store_delete},
                    {"s3-begin", store_begin},
                    {"s3-put-part", store_put_part},
                    {"s3-complete", store_complete},
                    {"s3-abort", store_abort},
                    {"s3-get-part", store_get_part},
                    {"s3-put", store_put},
                    {"s3-get", store_get},
                    {"s3-probe", store_probe},
                    {"s3-check-key", store_check_key},
                    {"directory-check", directory_check},
                    {"directory-mark", directory_mark},
                    {"fetch-layers", fetch_layers}};
    struct error err = ERROR_INIT;
    size_t command = 0;
    log_init("covey-download", LOG_LEVEL_WARN);
    signal(SIGPIPE, SIG_IGN);
    while (command < countof(commands) && (argc != 2 || strcmp(argv[1], commands[command].name) != 0)) {
        command++;
    }
    if (command == countof(commands)) {
        fprintf(stderr, "usage: covey-download COMMAND <JSON; spawned by coveyd, see its README\n");
        return 2;
    }
    json_t *in = read_command(&err), *out = json_object();
    if (err.code == STATUS_OK && open_files(in, &err) == STATUS_OK && web_init(in, &err) == STATUS_OK &&
        drop_privileges(in, &err) == STATUS_OK && commands[command].run(in, out, &err) == STATUS_OK) {
        json_object_set_new(out, "ok", json_true());
    } else {
        json_decref(out);
        out = json_pack("{s:o, s:i}", "error", json_string(err.text), "code", (int)err.code);
    }
    const int failed = json_dumpf(out, stdout, JSON_COMPACT);
    json_decref(out);
    json_decref(in);
    return failed != 0 || fflush(stdout) != 0;
}
