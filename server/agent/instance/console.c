/* Container consoles. A console session works like an exec session, but each container has at most one. liblxc writes
 * the output to console.log and rotates that to console.log.1. */
#include "exec.h"
#include "exec_private.h"
#include "logs.h"
#include "server/agent/registry/registry.h"
#include "server/helpers/common/console_index.h"
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

enum { ROTATION_MS_MAX = 100 };
enum { RELEASE_MS_MAX = 10000 }; /* for a cancelled session to release the console */

int console__handle(struct rpc_call *call, const Covey__Internal__V1__ConsoleRequest *in,
                    Covey__Internal__V1__ExecResponse **response, struct error *err, void *ud)
{
    Covey__Internal__V1__ExecRequest request = COVEY__INTERNAL__V1__EXEC_REQUEST__INIT;
    if (instances__check_spec(in->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    request.spec = in->spec;
    request.operation = in->operation;
    request.interactive = request.wait_for_streams = true;
    request.width = in->width;
    request.height = in->height;
    request.n_secrets = in->n_secrets;
    request.secrets = arena_alloc(rpc_arena(call), (in->n_secrets + 1) * sizeof(void *));
    for (size_t i = 0; i < in->n_secrets; i++) {
        request.secrets[i] = arena_alloc(rpc_arena(call), sizeof(*request.secrets[i]));
        covey__internal__v1__exec_request__secrets_entry__init(request.secrets[i]);
        request.secrets[i]->key = in->secrets[i]->key;
        request.secrets[i]->value = in->secrets[i]->value;
    }
    char *key = instances__key(in->spec->project, in->spec->name);
    int status = exec__begin(ud, call, &request, key, (in->force ? EXEC_FORCE : 0) | (in->screen ? EXEC_SCREEN : 0),
                             response, err);
    free(key);
    return status;
}

/* The session that has the console, with a reference; NULL: now it is ours. */
static struct exec_session *claim_or_find(struct exec_session *session)
{
    struct host *host = session->host;
    struct exec_session *found = NULL;
    pthread_mutex_lock(&host->execs->lock);
    for (struct exec_session *one = host->execs->sessions; one && !found; one = one->next) {
        if (one == session || !one->attached || one->screen != session->screen ||
            !str_eq(one->console, session->console)) {
            continue;
        }
        pthread_mutex_lock(&one->lock);
        found = one->finished ? NULL : one;
        pthread_mutex_unlock(&one->lock);
    }
    if (found) {
        atomic_fetch_add(&found->refs, 1);
    }
    session->attached = !found;
    pthread_mutex_unlock(&host->execs->lock);
    return found;
}

int console__claim(struct exec_session *session, struct error *err)
{
    int64_t until = time_mono_ms() + RELEASE_MS_MAX;
    for (struct exec_session *other; (other = claim_or_find(session));) {
        int status = session->force
                         ? exec__cancel(session->host, other->operation, err)
                         : error_set(err, STATUS_FAILED_PRECONDITION,
                                     "This console is already connected. Force is required to take it over.");
        exec__unref(other);
        if (status == STATUS_OK && time_mono_ms() > until) {
            status = error_set(err, STATUS_UNAVAILABLE, "The other console session did not end in time");
        }
        if (status != STATUS_OK) {
            return status;
        }
        poll(NULL, 0, EXEC_RETRY_MS);
    }
    return STATUS_OK;
}

/* ---- the console log ---- */

static int open_log(int folder, const char *name, int flags, int *out, int64_t *size, struct error *err)
{
    struct stat st;
    *size = 0;
    *out = openat(folder, name, flags | O_CLOEXEC | O_NOFOLLOW | O_NONBLOCK);
    if (*out < 0) {
        return errno == ENOENT ? STATUS_OK : error_errno(err, errno, "Failed to open the console log");
    }
    if (fstat(*out, &st) < 0 || !S_ISREG(st.st_mode)) {
        return error_set(err, STATUS_INTERNAL, "The console log is not a regular file");
    }
    *size = st.st_size;
    return STATUS_OK;
}

/* *out is -1 after an error, and if the instance was never started. */
static int open_folder(struct host *host, const InstanceSpec *spec, int *out, struct error *err)
{
    *out = -1;
    if (instances__check_spec(spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *path = logs__folder(host, spec);
    *out = open(path, O_PATH | O_DIRECTORY | O_CLOEXEC);
    const int status =
        *out < 0 && errno != ENOENT ? error_errno(err, errno, "Failed to open the log directory") : STATUS_OK;
    free(path);
    return status;
}

/* Sets *whole to false if a rotation may have come in between. */
static int open_files(int folder, struct host_console_log *out, bool *whole, struct error *err)
{
    struct stat opened, named;
    int64_t unused = 0;
    if (open_log(folder, CONSOLE_LOG, O_RDONLY, &out->fds[1], &out->sizes[1], err) != STATUS_OK ||
        open_log(folder, CONSOLE_LOG ".1", O_RDONLY, &out->fds[0], &out->sizes[0], err) != STATUS_OK ||
        open_log(folder, CONSOLE_INDEX, O_RDONLY, &out->indexes[1], &unused, err) != STATUS_OK ||
        open_log(folder, CONSOLE_INDEX ".1", O_RDONLY, &out->indexes[0], &unused, err) != STATUS_OK) {
        return (int)err->code;
    }
    *whole = out->fds[1] < 0 ? out->fds[0] < 0
                             : fstat(out->fds[1], &opened) == 0 && fstatat(folder, CONSOLE_LOG, &named, 0) == 0 &&
                                   opened.st_ino == named.st_ino;
    return STATUS_OK;
}

int host_console_open(struct host *host, const InstanceSpec *spec, struct host_console_log *out, struct error *err)
{
    *out = (struct host_console_log){.fds = {-1, -1}, .indexes = {-1, -1}};
    int folder = -1;
    int status = open_folder(host, spec, &folder, err);
    if (folder < 0) {
        return status;
    }
    const int64_t until_ms = time_mono_ms() + ROTATION_MS_MAX;
    bool whole = false;
    while ((status = open_files(folder, out, &whole, err)) == STATUS_OK && !whole && time_mono_ms() < until_ms) {
        host_console_close(out);
        poll(NULL, 0, 1);
    }
    close(folder);
    if (status != STATUS_OK) {
        host_console_close(out);
    }
    return status;
}

void host_console_close(struct host_console_log *log)
{
    int *const all[] = {&log->fds[0], &log->fds[1], &log->indexes[0], &log->indexes[1]};
    for (size_t i = 0; i < countof(all); i++) {
        if (*all[i] >= 0) {
            close(*all[i]);
        }
        *all[i] = -1;
    }
}

int host_console_clear(struct host *host, const InstanceSpec *spec, struct error *err)
{
    int folder = -1, file = -1;
    int64_t size = 0;
    int status = open_folder(host, spec, &folder, err);
    if (folder < 0) {
        return status;
    }
    status = unlinkat(folder, "console.log.1", 0) < 0 && errno != ENOENT
                 ? error_errno(err, errno, "Failed to remove the rotated console log")
                 : open_log(folder, "console.log", O_WRONLY, &file, &size, err);
    if (status == STATUS_OK && file >= 0 && ftruncate(file, 0) < 0) { /* liblxc appends to it */
        status = error_errno(err, errno, "Failed to empty the console log");
    }
    if (file >= 0) {
        close(file);
    }
    unlinkat(folder, CONSOLE_INDEX ".1", 0);
    if (status == STATUS_OK &&
        (status = open_log(folder, CONSOLE_INDEX, O_WRONLY | O_TRUNC, &file, &size, err)) == STATUS_OK && file >= 0) {
        close(file);
    }
    close(folder);
    return status;
}
