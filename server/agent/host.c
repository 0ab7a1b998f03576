/* Start and stop of the host agent, its threads, and the way to the helper program. Any thread. */
#include "server/agent/devices/devices.h"
#include "host_private.h"
#include "server/agent/system/link_index.h"
#include "server/agent/transfer/migrate.h"
#include "server/agent/storage/own_folders.h"
#include "server/agent/system/step.h"
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

enum {
    THREADS_MAX = 2048,
    THREAD_STACK_BYTES = 512 << 10,
    SUBID_FILE_BYTES_MAX = 1 << 20,
};
#define SUBID_BASE_FALLBACK                                                                                            \
    INT64_C(1000000) /* the range that systems of this kind use when none is written down for root */
#define SUBID_SIZE_FALLBACK INT64_C(1000000000)
#define SUBID_SIZE_MIN INT64_C(65536)

/* The first entry of `user` that is large enough. */
static bool subid_entry(const char *text, const char *user, int64_t *base, int64_t *size)
{
    size_t len = strlen(user);
    for (const char *line = text; line && *line; line = strchr(line, '\n') ? strchr(line, '\n') + 1 : NULL) {
        long long b, s;
        if (strncmp(line, user, len) == 0 && line[len] == ':' && sscanf(line + len + 1, "%lld:%lld", &b, &s) == 2 &&
            b > 0 && b <= UINT32_MAX && s >= SUBID_SIZE_MIN && s <= UINT32_MAX - b) {
            *base = b;
            *size = s;
            return true;
        }
    }
    return false;
}

int64_t host__ids_owned(const char *own_map, int64_t base, int64_t size)
{
    struct buf text = {0};
    long long inside, outside, count;
    if (file_read(own_map, SUBID_FILE_BYTES_MAX, &text, ERROR_IGNORED) != STATUS_OK)
        return size;
    for (const char *line = text.data; line && *line; line = strchr(line, '\n') ? strchr(line, '\n') + 1 : NULL)
        if (sscanf(line, "%lld %lld %lld", &inside, &outside, &count) == 3 && base >= inside && base < inside + count)
            size = size < inside + count - base ? size : inside + count - base;
    buf_free(&text);
    return size;
}

int host__find_idmap(const char *subuid, const char *subgid, struct idmap *map)
{
    static const char *const users[] = {"root", "0", "covey", "lxd"};
    struct buf uids = {0}, gids = {0};
    struct error err = ERROR_INIT;
    if (file_read(subuid, SUBID_FILE_BYTES_MAX, &uids, &err) || file_read(subgid, SUBID_FILE_BYTES_MAX, &gids, &err))
        log_debug("host.subid", "text=\"%s\"",
                  err.text); /* absent files are the normal case of a system without them */
    bool found = false;
    for (size_t i = 0; i < sizeof(users) / sizeof(users[0]) && !found; i++) {
        int64_t uid_size, gid_size;
        found = subid_entry(uids.data, users[i], &map->uid, &uid_size) &&
                subid_entry(gids.data, users[i], &map->gid, &gid_size);
        if (found) {
            map->size = uid_size < gid_size ? uid_size : gid_size;
        }
    }
    if (!found) {
        *map = (struct idmap){SUBID_BASE_FALLBACK, SUBID_BASE_FALLBACK, SUBID_SIZE_FALLBACK};
        map->size = host__ids_owned("/proc/self/uid_map", map->uid, map->size);
        map->size = host__ids_owned("/proc/self/gid_map", map->gid, map->size);
    }
    buf_free(&uids);
    buf_free(&gids);
    return found ? 0 : -1;
}

bool host__name_ok(const char *name)
{
    size_t len = name ? strlen(name) : 0;
    if (!len || len > HOST_NAME_BYTES_MAX || name[0] == '.' || name[0] == '-')
        return false;
    for (const char *c = name; *c; c++)
        if (!((*c >= 'a' && *c <= 'z') || (*c >= 'A' && *c <= 'Z') || (*c >= '0' && *c <= '9') || *c == '-' ||
              *c == '_' || *c == '.'))
            return false;
    return true;
}

int host__sync_dir(const char *path, struct error *err)
{
    int fd = open(path, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
    if (fd < 0 || fsync(fd) < 0) {
        error_errno(err, errno, "Failed to write %s to disk", path);
        if (fd >= 0)
            close(fd);
        return (int)err->code;
    }
    close(fd);
    return STATUS_OK;
}

int host__check_space(int fd, int64_t *unchecked, size_t len, const char *what, struct error *err)
{
    struct statvfs disk;
    bool look = *unchecked == 0;
    *unchecked = *unchecked + (int64_t)len < IMAGE_FREE_CHECK_BYTES ? *unchecked + (int64_t)len : 0;
    if (!look || fstatvfs(fd, &disk) != 0 || disk.f_bavail * disk.f_frsize >= IMAGE_FREE_BYTES_MIN)
        return STATUS_OK;
    return error_set(err, STATUS_RESOURCE_EXHAUSTED, "No space left for %s", what);
}

void host__wait(struct host *host, int64_t ms)
{
    struct timespec until;
    time_deadline(&until, ms);
    pthread_cond_timedwait(&host->changed, &host->lock, &until);
}

/* ---- threads ---- */

struct start {
    struct host *host;
    void (*run)(struct host *host, void *arg);
    void *arg;
};

static void *thread_main(void *arg)
{
    struct start start = *(struct start *)arg;
    free(arg);
    start.run(start.host, start.arg);
    pthread_mutex_lock(&start.host->lock);
    start.host->threads--;
    pthread_cond_broadcast(&start.host->changed);
    pthread_mutex_unlock(&start.host->lock);
    return NULL;
}

int host__thread(struct host *host, void (*run)(struct host *host, void *arg), void *arg, struct error *err)
{
    return host__deep_thread(host, 0, run, arg, err);
}

int host__deep_thread(struct host *host, size_t more, void (*run)(struct host *host, void *arg), void *arg,
                      struct error *err)
{
    pthread_mutex_lock(&host->lock);
    bool room = host->threads < THREADS_MAX;
    host->threads += room;
    pthread_mutex_unlock(&host->lock);
    if (!room)
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Too many sessions on this member (%d)", THREADS_MAX);
    struct start *start = xmalloc(sizeof(*start));
    *start = (struct start){host, run, arg};
    int rc = thread_group_start(&host->group, "host", THREAD_STACK_BYTES + more, thread_main, start);
    if (!rc)
        return STATUS_OK;
    free(start);
    pthread_mutex_lock(&host->lock);
    host->threads--;
    pthread_mutex_unlock(&host->lock);
    return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread: %s", strerror(rc));
}

/* ---- helper ---- */

/* Why a helper gave no answer. */
static int helper_died(const char *name, const char *const argv[], const struct process_result *result,
                       struct error *err)
{
    int signo = result->exit_code - 128;
    const char *command = argv[1];
    if (signo <= 0)
        return error_set(err, STATUS_INTERNAL, "%s %s failed (exit code %d): %.500s", name, command, result->exit_code,
                         result->err.data);
    return error_set(err, STATUS_INTERNAL, "%s %s was killed by signal %d%s", name, command, signo,
                     signo == SIGKILL ? ", as happens when the host's memory runs out" : "");
}

/* The answer of a helper: its error becomes ours. */
static int helper_answer(const char *name, const char *const argv[], const struct process_result *result, json_t **out,
                         struct error *err)
{
    json_error_t why;
    json_t *answer = json_loadb(result->out.data, result->out.len, 0, &why);
    if (!json_is_object(answer)) {
        json_decref(answer);
        return helper_died(name, argv, result, err);
    }
    const char *text = json_string_value(json_object_get(answer, "error"));
    if (text) {
        json_int_t code = json_integer_value(json_object_get(answer, "code"));
        error_set(err, code > 0 && code <= STATUS_UNAUTHENTICATED ? (enum status)code : STATUS_INTERNAL, "%s", text);
        json_decref(answer);
        return (int)err->code;
    }
    if (out)
        *out = answer;
    else
        json_decref(answer);
    return STATUS_OK;
}

atomic_int host_failing_step;
int host_patience = 1;

int host__step(struct error *err)
{
    return atomic_load(&host_failing_step) > 0 && atomic_fetch_sub(&host_failing_step, 1) == 1
               ? error_set(err, STATUS_INTERNAL, "Failed, as a test has asked")
               : STATUS_OK;
}

/* The commands of covey-archive. All others are covey-instance's, which loads fewer libraries. */
static bool is_of_archives(const char *command)
{
    static const char *const names[] = {"unpack",        "pack",          "restore",        "receive",
                                        "publish",       "backup",        "backup-index",   "backup-stream",
                                        "metadata",      "describe",      "describe-anew",  "templates",
                                        "template-list", "template-read", "template-write", "template-remove"};
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
        if (str_eq(command, names[i]))
            return true;
    return false;
}

int host__helper(struct host *host, const char *command, json_t *in, int64_t timeout_ms, json_t **out,
                 struct error *err)
{
    static const char *const env[] = {HOST_TOOLS_ENV, "LC_ALL=C.UTF-8", NULL};
    const bool archives = is_of_archives(command);
    const char *argv[] = {archives ? host->archive_helper : host->helper, command, NULL};
    return host__program(archives ? "covey-archive" : "covey-instance", argv, env, in, timeout_ms, out, err);
}

int host__program(const char *name, const char *const argv[], const char *const env[], json_t *in, int64_t timeout_ms,
                  json_t **out, struct error *err)
{
    struct error local = ERROR_INIT;
    if (out)
        *out = NULL;
    char *input = json_dumps(in, JSON_COMPACT);
    json_decref(in);
    if (!input)
        return error_set(err, STATUS_INVALID_ARGUMENT, "Request of the helper has a text that is not UTF-8");
    struct process_result result = {0};
    int rc = host__step(&local);
    if (!rc)
        rc = process_run(argv, env, input, HELPER_ANSWER_BYTES_MAX, timeout_ms * host_patience, &result, &local);
    if (!rc)
        rc = helper_answer(name, argv, &result, out, &local);
    process_result_free(&result);
    free(input);
    if (rc)
        *err = local;
    return rc;
}

static bool usable(const char *path)
{
    return path && access(path, X_OK) == 0;
}

/* Installed: <prefix>/bin/coveyd and <prefix>/libexec/covey/. Build tree: libexec/covey/ in its top folder, programs anywhere below it. */
static char *find_helper(const char *given, struct error *err)
{
    if (given) {
        if (!usable(given))
            error_set(err, STATUS_FAILED_PRECONDITION, "The instance helper %s cannot be run: %s", given,
                      strerror(errno));
        return usable(given) ? xstrdup(given) : NULL;
    }
    const char *dir = getenv("COVEY_LIBEXEC");
    char *path = dir && *dir ? xasprintf("%s/covey-instance", dir) : NULL;
    if (usable(path))
        return path;
    free(path);
    char program[4096];
    ssize_t n = readlink("/proc/self/exe", program, sizeof(program) - 1);
    program[n > 0 ? n : 0] = 0;
    for (char *slash = strrchr(program, '/'); slash && slash != program; slash = strrchr(program, '/')) {
        *slash = 0;
        path = xasprintf("%s/libexec/covey/covey-instance", program);
        if (usable(path))
            return path;
        free(path);
    }
    error_set(err, STATUS_FAILED_PRECONDITION,
              "The instance helper covey-instance was not found (set COVEY_LIBEXEC to its folder)");
    return NULL;
}

/* ---- start, stop ---- */

static int make_dirs(struct host *host, struct error *err)
{
    static const struct {
        const char *name;
        mode_t mode;
    } dirs[] = {{"images", 0700},     {"storage-pools", 0711}, {"containers", 0711}, {"logs", 0700},
                {GUEST_FOLDER, 0755}, {SYSCALLS_FOLDER, 0700}, {NODES_FOLDER, 0711}};
    int rc = STATUS_OK;
    for (size_t i = 0; i < sizeof(dirs) / sizeof(dirs[0]) && !rc; i++) {
        char *path = xasprintf("%s/%s", host->state_dir, dirs[i].name);
        struct stat st;
        if (lstat(path, &st) == 0 && S_ISLNK(st.st_mode)) { /* own_folders.c: what it leads to may not be mounted yet */
            free(path);
            continue;
        }
        rc = dir_make(path, dirs[i].mode, err);
        if (!rc && chmod(path, dirs[i].mode) < 0)
            rc = error_errno(err, errno, "Failed to set the mode of %s", path);
        free(path);
    }
    return rc;
}

static void look_around(struct host *host)
{
    kernel__look("", HOST_TOOLS_PATH, &host->kernel);
    if (host__find_idmap("/etc/subuid", "/etc/subgid", &host->map) < 0)
        log_warn("host.subid_fallback",
                 "uid=%lld gid=%lld size=%lld text=\"no range for root in /etc/subuid and /etc/subgid\"",
                 (long long)host->map.uid, (long long)host->map.gid, (long long)host->map.size);
    struct stat st;
    if (stat(host->state_dir, &st) == 0 && !(st.st_mode & S_IXOTH))
        log_warn("host.state_dir_mode", "path=%s mode=%o text=\"unprivileged containers need the x bit for others\"",
                 host->state_dir, (unsigned)(st.st_mode & 07777));
}

static int watch_start(struct host *host, struct error *err)
{
    host->epoll_fd = epoll_create1(EPOLL_CLOEXEC);
    host->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    struct epoll_event event = {.events = EPOLLIN, .data.fd = host->wake_fd};
    if (host->epoll_fd < 0 || host->wake_fd < 0 || epoll_ctl(host->epoll_fd, EPOLL_CTL_ADD, host->wake_fd, &event) < 0)
        return error_errno(err, errno, "Failed to watch containers");
    return STATUS_OK;
}

static void host_free(struct host *host)
{
    instances__clear(host);
    networks__stop(host);
    backups__free(host);
    hotplug__stop(host);
    link_index_destroy(host->links);
    if (host->epoll_fd >= 0)
        close(host->epoll_fd);
    if (host->wake_fd >= 0)
        close(host->wake_fd);
    pthread_cond_destroy(&host->changed);
    pthread_mutex_destroy(&host->lock);
    pthread_mutex_destroy(&host->image_names);
    pthread_rwlock_destroy(&host->own_folders);
    free(host->helper);
    free(host->archive_helper);
    free(host->state_dir);
    free(host);
}

/* An emulated host is many times slower than limits are made for; whoever tests there says how many. */
static void read_patience(void)
{
    enum { PATIENCE_MAX = 100 };
    int64_t times = 1;
    const char *text = getenv("COVEY_TEST_PATIENCE");
    if (text != NULL && parse_i64(text, 1, PATIENCE_MAX, &times) == 0) {
        host_patience = (int)times;
    }
}

int host_start(const struct host_config *config, struct host **out, struct error *err)
{
    read_patience();
    struct error local = ERROR_INIT;
    *out = NULL;
    if (str_empty(config->state_dir) || config->state_dir[0] != '/')
        return error_set(err, STATUS_INVALID_ARGUMENT, "The state directory must be an absolute path");
    struct host *host = xcalloc(1, sizeof(*host));
    host->config = *config;
    host->state_dir = xstrdup(config->state_dir);
    host->config.state_dir = host->state_dir;
    host->epoll_fd = host->wake_fd = -1;
    hotplug__start(host);
    host->links = link_index_create();
    host->events_tail = &host->events;
    pthread_mutex_init(&host->lock, NULL);
    pthread_mutex_init(&host->image_names, NULL);
    pthread_rwlock_init(&host->own_folders, NULL);
    pthread_condattr_t attr;
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    pthread_cond_init(&host->changed, &attr);
    pthread_condattr_destroy(&attr);
    host->helper = find_helper(config->helper_path, &local);
    if (host->helper)
        host->archive_helper =
            xasprintf("%.*s/covey-archive", (int)(strrchr(host->helper, '/') - host->helper), host->helper);
    int rc = host->helper ? make_dirs(host, &local) : (int)local.code;
    if (!rc) {
        look_around(host);
        rc = watch_start(host, &local);
    }
    host->removal_runs = true; /* not before all is started */
    if (!rc) {
        own_folders__find(host);
        rc = images__clean(host, &local);
    }
    if (!rc) {
        pools__clean(host);
        backups__clean(host, false);
        seccomp__clean(host);
        rc = networks__start(host, &local); /* before containers start that are attached to them */
    }
    if (!rc)
        rc = instances__load(host, &local);
    if (!rc && (rc = pthread_create(&host->watcher, NULL, instances__watcher, host)) != 0)
        rc = error_set(&local, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread: %s", strerror(rc));
    if (rc) {
        host_free(host);
        *err = local;
        return rc;
    }
    host->config.helper_path = host->helper;
    rest__recover(host);
    devices__resume(host);
    host->removal_runs = false;
    removal__wake(host);
    *out = host;
    return STATUS_OK;
}

void host_pools_down(struct host *host)
{
    host->pools_down = true;
}

void host_stop(struct host *host)
{
    if (!host)
        return;
    pthread_mutex_lock(&host->lock);
    host->stopping = true;
    pthread_cond_broadcast(&host->changed);
    pthread_mutex_unlock(&host->lock);
    exec__stop_all(host);
    migrate__tick(host, true);
    owners__stop_all(host);
    backups__stop_all(host);
    uint64_t one = 1;
    if (write(host->wake_fd, &one, sizeof(one)) < 0)
        log_warn("host.wake", "errno=%d", errno);
    pthread_join(host->watcher, NULL);
    pthread_mutex_lock(&host->lock);
    while (host->threads) /* each is bounded by the limits of its work */
        host__wait(host, HOST_WAIT_SLICE_MS);
    pthread_mutex_unlock(&host->lock);
    thread_group_join(&host->group, -1);
    exec__tick(host); /* forgets what ended just now */
    service__end_watches(host);
    if (host->pools_down)
        pools__down(host);
    host_free(host);
}
