/* Exchanges images with other servers. covey-download (server/helpers/download) talks to them and writes the files to a
 * pipe. They are received like an upload: counted, verified by fingerprint and stored atomically. Apart from that data,
 * this process sees only a short JSON object that covey-download builds. Blocks until it is done or the call is
 * cancelled. */
#include "download.h"
#include "images.h"
#include "proto/core/cleanup.h"
#include "proto/core/program.h"
#include "server/agent/system/expected_mounts.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include "server/agent/system/tools.h"
#include "server/agent/system/worker.h"
#include <stdatomic.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/utsname.h>

enum { RESOLVE_MS_MAX = 5 * 60 * 1000, FRAME_BYTES_MAX = 16 << 20, ENVIRONMENT_MAX = 9 };

typedef Covey__Internal__V1__RemoteServer Server;
typedef Covey__Internal__V1__RemoteImage Remote;
typedef Covey__Internal__V1__RemoteFile File;
typedef Covey__Internal__V1__ImageFacts Facts;
typedef Covey__Internal__V1__ImageFacts__PropertiesEntry Property;

/* Passes on only those variables of the daemon's environment that configure proxies, certificates and retries. */
static int run_downloader(const char *command, json_t *in, struct process_limit limit, json_t **out, struct error *err)
{
    static const char *const passed[] = {"SSL_CERT_FILE", "https_proxy", "HTTPS_PROXY",
                                         "no_proxy",      "NO_PROXY",    "COVEY_TEST_SPEEDUP"};
    char *program = program_find("covey-download", err);
    if (program == NULL) {
        json_decref(in);
        return (int)err->code;
    }
    char *made[ENVIRONMENT_MAX] = {NULL};
    const char *env[ENVIRONMENT_MAX] = {HOST_TOOLS_ENV, "LC_ALL=C.UTF-8", NULL}, *argv[] = {program, command, NULL};
    size_t count = 2;
    for (size_t i = 0; i < countof(passed); i++) {
        const char *value = getenv(passed[i]);
        if (value) {
            env[count] = made[count] = xasprintf("%s=%s", passed[i], value);
            count++;
        }
    }
    int status = host__program("covey-download", argv, env, in, limit, out, err);
    for (size_t i = 0; i < count; i++)
        free(made[i]);
    free(program);
    return status;
}

int host_run_downloader(struct host *host, const char *command, json_t *in, int64_t timeout_ms, json_t **out,
                        struct error *err)
{
    return run_downloader(command, in, (struct process_limit){.timeout_ms = timeout_ms}, out, err);
}

/* ---- buckets ---- */

enum {
    BUCKET_MS_MAX = 60 * 60 * 1000, /* the helper gives up much sooner on a silent server */
    DIRECTORY_LOOKUP_MS_MAX = 60 * 1000,
    BUCKET_STOPPING_MS_MAX = 3000,
};

static _Atomic int64_t stopping_since_ms; /* 0 until the daemon stops */
static atomic_bool buckets_given_up;      /* or each of the queued requests would delay the stop again */

void host_limit_bucket_requests(void)
{
    atomic_store(&stopping_since_ms, time_mono_ms());
}

static bool bucket_request_may_continue(int64_t started_ms)
{
    const int64_t since_ms = atomic_load(&stopping_since_ms);
    if (since_ms != 0 && time_mono_ms() - (since_ms > started_ms ? since_ms : started_ms) >= BUCKET_STOPPING_MS_MAX) {
        atomic_store(&buckets_given_up, true);
    }
    return !atomic_load(&buckets_given_up);
}

static int run_bucket_request(const char *command, json_t *in, json_t **out, struct error *err)
{
    /* A hung mount gives no error, so only the time limit ends a request to a directory. */
    const bool is_lookup =
        json_string_length(json_object_get(in, "directory")) > 0 && !json_is_true(json_object_get(in, "patient"));
    const struct process_limit limit = {.timeout_ms = is_lookup ? DIRECTORY_LOOKUP_MS_MAX : BUCKET_MS_MAX,
                                        .may_continue = bucket_request_may_continue};
    const int status = run_downloader(command, in, limit, out, err);
    return status == STATUS_CANCELLED
               ? error_set(err, STATUS_UNKNOWN, "The request was interrupted because the daemon is stopping")
               : status;
}

/* A new directory has no marker, so only the host's configuration can show that its mount is missing. The helper opens
 * the directory first, because a mount that hangs would block this thread. */
static int check_new_directory(const char *directory, struct error *err)
{
    if (run_bucket_request("directory-check", json_pack("{s:s, s:b}", "directory", directory, "unmarked", true), NULL,
                           err) != STATUS_OK) {
        return (int)err->code;
    }
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct expected_mounts mounts = {.arena = &arena};
    const struct expected_mount *absent = expected_mounts_find_absent(&mounts, directory);
    return absent == NULL ? STATUS_OK
                          : error_set(err, STATUS_FAILED_PRECONDITION, "%.200s is in %.200s, but is not mounted",
                                      absent->directory, absent->origin);
}

int host_run_bucket_request(const char *command, json_t *in, json_t **out, struct error *err)
{
    const char *directory = json_string_value(json_object_get(in, "directory"));
    if (!str_empty(directory) && json_is_true(json_object_get(in, "unmarked")) &&
        check_new_directory(directory, err) != STATUS_OK) {
        json_decref(in);
        return (int)err->code;
    }
    return run_bucket_request(command, in, out, err);
}

static bool notifier_may_continue(int64_t started_ms)
{
    const int64_t since_ms = atomic_load(&stopping_since_ms);
    return since_ms == 0 || time_mono_ms() - since_ms < BUCKET_STOPPING_MS_MAX;
}

int host_run_notifier(json_t *in, int64_t timeout_ms, json_t **out, struct error *err)
{
    return run_downloader("notify", in,
                          (struct process_limit){.timeout_ms = timeout_ms, .may_continue = notifier_may_continue}, out,
                          err);
}

int host_check_backup_directory(const char *directory, struct error *err)
{
    return host_run_bucket_request("directory-check", json_pack("{s:s}", "directory", directory), NULL, err);
}

/* ---- image servers ---- */

json_t *images__server_request(const Server *server)
{
    /* A registry sends clients to other hosts for tokens and layers, so its certificate is an authority, not a pin. */
    const char *trust = str_eq(server->protocol, "oci") ? "authorities" : "certificate";
    return json_pack("{s:s, s:s, s:s, s:s, s:{s:s, s:s}}", "server", server->url, "protocol", server->protocol, trust,
                     server->certificate, "credentials", server->credentials, "proxies", "https", server->proxy,
                     "ignore", server->proxy_ignore);
}

/* ---- resolving a name ---- */

static char *text_in(const json_t *object, const char *key, struct arena *arena)
{
    const char *text = json_string_value(json_object_get(object, key));
    return arena_strdup(arena, text ? text : "");
}

static int64_t number_in(const json_t *object, const char *key)
{
    return json_integer_value(json_object_get(object, key));
}

static Remote *parse_remote_image(const json_t *image, struct arena *arena)
{
    Remote *out = arena_alloc(arena, sizeof(*out));
    Facts *facts = arena_alloc(arena, sizeof(*facts));
    const json_t *properties = json_object_get(image, "properties"), *files = json_object_get(image, "files");
    const char *key;
    json_t *value;
    covey__internal__v1__remote_image__init(out);
    covey__internal__v1__image_facts__init(facts);
    out->facts = facts;
    facts->fingerprint = text_in(image, "fingerprint", arena);
    facts->architecture = text_in(image, "architecture", arena);
    facts->filename = text_in(image, "filename", arena);
    facts->size = number_in(image, "size");
    facts->created_at = number_in(image, "created_at");
    facts->expires_at = number_in(image, "expires_at");
    facts->properties = arena_alloc(arena, (json_object_size(properties) + 1) * sizeof(void *));
    json_object_foreach((json_t *)(uintptr_t)properties, key, value)
    {
        Property *property = arena_alloc(arena, sizeof(*property));
        covey__internal__v1__image_facts__properties_entry__init(property);
        property->key = arena_strdup(arena, key);
        property->value = text_in(properties, key, arena);
        facts->properties[facts->n_properties++] = property;
    }
    char *plan = json_dumps(json_object_get(image, "oci"), JSON_COMPACT);
    out->oci = arena_strdup(arena, plan != NULL ? plan : "");
    free(plan);
    out->files = arena_alloc(arena, (json_array_size(files) + 1) * sizeof(void *));
    for (size_t i = 0; i < json_array_size(files); i++) {
        File *file = arena_alloc(arena, sizeof(*file));
        covey__internal__v1__remote_file__init(file);
        file->url = text_in(json_array_get(files, i), "url", arena);
        file->size = number_in(json_array_get(files, i), "size");
        out->files[out->n_files++] = file;
    }
    return out;
}

/* Lists the architectures that this host can run, with the preferred one first. */
static json_t *list_architectures(const char *wanted)
{
    struct utsname host;
    json_t *list = json_array();
    uname(&host);
    const char *own = architecture_name(architecture_id(host.machine));
    if (*wanted)
        json_array_append_new(list, json_string(wanted));
    json_array_append_new(list, json_string(own));
    if (str_eq(own, "x86_64") || str_eq(own, "aarch64"))
        json_array_append_new(list, json_string(*own == 'x' ? "i686" : "armv7l"));
    return list;
}

/* The latest results from registries, by the hash of the request. With one of them, the check of an unchanged tag does
 * not count as a pull. Without, it only costs more. */
enum { KNOWN_TAGS_MAX = 512, KNOWN_TAG_BYTES_MAX = 64 << 10 };
static pthread_mutex_t known_tags_lock = PTHREAD_MUTEX_INITIALIZER;
static json_t *known_tags; /* oldest first */

/* Takes `in`. */
static int resolve_in_registry(struct host *host, json_t *in, json_t **answer, struct error *err)
{
    json_object_del(in, "type"); /* these two mean nothing to a registry */
    json_object_del(in, "project");
    char key[65], *text = json_dumps(in, JSON_COMPACT);
    sha256_hex(text != NULL ? text : "", text != NULL ? strlen(text) : 0, key);
    free(text);
    pthread_mutex_lock(&known_tags_lock);
    json_object_set_new(in, "known", json_deep_copy(json_object_get(known_tags, key)));
    pthread_mutex_unlock(&known_tags_lock);
    const int status = host_run_downloader(host, "resolve", in, RESOLVE_MS_MAX, answer, err);
    const json_t *image = json_object_get(*answer, "image");
    if (status != STATUS_OK || json_dumpb(image, NULL, 0, JSON_COMPACT) > KNOWN_TAG_BYTES_MAX) {
        return status;
    }
    pthread_mutex_lock(&known_tags_lock);
    known_tags = known_tags != NULL ? known_tags : json_object();
    json_object_del(known_tags, key);
    if (json_object_size(known_tags) == KNOWN_TAGS_MAX) {
        json_object_del(known_tags, json_object_iter_key(json_object_iter(known_tags)));
    }
    json_object_set_new(known_tags, key, json_deep_copy(image));
    pthread_mutex_unlock(&known_tags_lock);
    return STATUS_OK;
}

int images__resolve(struct host *host, const Covey__Internal__V1__ResolveImageRequest *request, struct arena *arena,
                    Remote **out, struct error *err)
{
    *out = NULL;
    if (!request->server)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Request has no server");
    json_t *answer = NULL, *in = images__server_request(request->server);
    json_t *more = json_pack("{s:s, s:s, s:s, s:o}", "alias", request->alias, "project", request->project, "secret",
                             request->secret, "architectures", list_architectures(request->architecture));
    json_object_set_new(more, "type", json_string(request->type));
    json_object_update(in, more);
    json_decref(more);
    const bool is_registry = str_eq(request->server->protocol, "oci");
    int status = is_registry ? resolve_in_registry(host, in, &answer, err)
                             : host_run_downloader(host, "resolve", in, RESOLVE_MS_MAX, &answer, err);
    if (status)
        return status;
    Remote *found = parse_remote_image(json_object_get(answer, "image"), arena);
    json_decref(answer);
    if (!images__fingerprint_ok(found->facts->fingerprint))
        return error_set(err, STATUS_INVALID_ARGUMENT, "The image server returned no valid fingerprint");
    *out = found;
    return STATUS_OK;
}

/* ---- downloading ---- */

struct download {
    struct host *host;
    struct rpc_call *call;
    int pipe;
    struct images_progress progress;
    struct host_image_upload *upload;
};

/* Reads exactly `size` bytes. *end reports that the stream ended before the first one. */
static int read_exactly(struct download *in, void *data, size_t size, bool *end, struct error *err)
{
    *end = false;
    for (size_t done = 0; done < size;) {
        ssize_t n = images__read(in->call, in->pipe, (char *)data + done, size - done, &in->progress, err);
        if (n < 0)
            return (int)err->code;
        *end = n == 0 && done == 0;
        if (n == 0)
            return *end ? STATUS_OK : error_set(err, STATUS_DATA_LOSS, "The download ended early");
        done += (size_t)n;
    }
    return STATUS_OK;
}

static int store_frame(struct download *in, const uint32_t head[2], char *data, struct error *err)
{
    if (!in->upload)
        return head[1] == 0 && (head[0] == 1 || head[0] == 2)
                   ? host_image_begin(in->host, head[0] == 2, &in->upload, err)
                   : error_set(err, STATUS_INTERNAL, "The download does not begin with its list of files");
    if (head[0] > 1 || head[1] > FRAME_BYTES_MAX)
        return error_set(err, STATUS_INTERNAL, "The download contains an invalid frame");
    int status = STATUS_OK;
    for (size_t left = head[1]; left > 0 && !status;) {
        size_t part = left < IMAGE_CHUNK_BYTES ? left : IMAGE_CHUNK_BYTES;
        bool end = false;
        status = read_exactly(in, data, part, &end, err);
        if (!status && end)
            status = error_set(err, STATUS_DATA_LOSS, "The download ended early");
        if (!status)
            status = host_image_write(in->upload, (enum host_image_file)head[0], data, part, err);
        left -= part;
    }
    return status;
}

static int store_files(struct download *in, struct error *err)
{
    char *data = xmalloc(IMAGE_CHUNK_BYTES);
    int status = STATUS_OK;
    for (bool end = false; !status && !end;) {
        uint32_t head[2];
        status = read_exactly(in, head, sizeof(head), &end, err);
        if (!status && !end)
            status = store_frame(in, head, data, err);
    }
    free(data);
    return status;
}

static json_t *list_files(const Remote *image)
{
    json_t *files = json_array();
    for (size_t i = 0; i < image->n_files; i++)
        json_array_append_new(
            files, json_pack("{s:s, s:I}", "url", image->files[i]->url, "size", (json_int_t)image->files[i]->size));
    return files;
}

static int download_files(struct download *in, const Covey__Internal__V1__DownloadImageRequest *request,
                          struct error *err)
{
    struct worker worker;
    struct error why = ERROR_INIT;
    json_t *answer = NULL, *command = images__server_request(request->server);
    json_object_set_new(command, "files", list_files(request->image));
    int status = worker__start_program(&worker, host_run_downloader, in->host, "fetch", command, true, err);
    if (status)
        return status;
    in->pipe = worker.ours;
    status = store_files(in, err);
    if (status != STATUS_OK) {
        worker__cancel(&worker, 0);
    }
    int ended = worker__end(&worker, &answer, &why);
    json_decref(answer);
    if (ended && !status) { /* an error on this side is the cause of the helper's broken pipe */
        *err = why;
        return ended;
    }
    return status || in->upload ? status : error_set(err, STATUS_DATA_LOSS, "The image server sent nothing");
}

int images__download(struct host *host, const Covey__Internal__V1__DownloadImageRequest *request, struct rpc_call *call,
                     struct error *err)
{
    struct download in = {.host = host, .call = call};
    struct host_image_info info;
    if (!request->image || !request->image->facts || (!request->server && !str_empty(request->image->oci)) ||
        !images__fingerprint_ok(request->image->facts->fingerprint))
        return error_set(err, STATUS_INVALID_ARGUMENT, "Request has no server or no image");
    const char *fingerprint = request->image->facts->fingerprint;
    int status = STATUS_OK;
    if (!str_empty(request->image->oci)) {
        status = images__download_oci(host, request, call, &info, err);
    } else if (request->server == NULL) { /* the leader knows that the stored file may be used */
        status = images__claim(host, fingerprint)
                     ? host_image_read_info(host, fingerprint, &info, err)
                     : error_set(err, STATUS_ABORTED, "The image's file was deleted meanwhile: try again");
    } else if ((status = download_files(&in, request, err)) == STATUS_OK) {
        status = host_image_finish(in.upload, fingerprint, &info, err);
    } else {
        host_image_abort(in.upload);
    }
    if (status)
        return status;
    status = images__tell_made(call, &info, err);
    host_image_info_free(&info);
    return status;
}

/* ---- pushing ---- */

int images__push(struct host *host, const Covey__Internal__V1__PushImageRequest *request, struct error *err)
{
    char *path[2];
    struct host_image_info info;
    if (!request->server)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Request has no server");
    int status = images__paths(host, request->fingerprint, &path[0], &path[1], err);
    if (!status && !(status = host_image_read_info(host, request->fingerprint, &info, err))) {
        json_t *in = images__server_request(request->server), *files = json_array(), *profiles = json_array();
        const char *names[2] = {info.filename, info.rootfs_filename};
        for (int i = 0; i < 2 && *path[i]; i++)
            json_array_append_new(files, json_pack("{s:s, s:s}", "path", path[i], "name", names[i]));
        for (size_t i = 0; i < request->n_profiles; i++)
            json_array_append_new(profiles, json_string(request->profiles[i]));
        json_t *more =
            json_pack("{s:s, s:s, s:s, s:s, s:o, s:o}", "fingerprint", request->fingerprint, "secret", request->secret,
                      "project", request->project, "filename", info.filename, "sends", files, "profiles", profiles);
        json_object_update(in, more);
        json_decref(more);
        status = host_run_downloader(host, "push", in, HELPER_TRANSFER_MS_MAX, NULL, err);
        host_image_info_free(&info);
    }
    free(path[0]);
    free(path[1]);
    return status;
}
