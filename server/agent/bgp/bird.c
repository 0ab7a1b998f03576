/* See bird.h. */
#include "bird.h"

#include "bgp_addresses.h"
#include "server/agent/system/detached.h"
#include "server/agent/system/tools.h"

#include <errno.h>
#include <pwd.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/pidfd.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    STOP_GRACE_MS = 3000, /* from SIGTERM until SIGKILL */
    CONFIG_BYTES_MAX = 256 << 20,
    PASSWD_ENTRY_BYTES_MAX = 4096,
};

#define BIRD_USER "bird" /* Debian's package creates it */
#define PID_FILE_OPTION "-P"

struct bird {
    char *dir, *config, *candidate, *pid_file, *socket; /* paths */
    int pidfd;                                          /* -1 if no process is known */
    bool configured;
    bool loaded; /* the process has been told to read the configuration as it is now */
};

int bird_check_installed(struct error *err)
{
    return host__has_tool("bird") ? STATUS_OK
                                  : error_set(err, STATUS_FAILED_PRECONDITION,
                                              "BGP requires BIRD 2 on this member: install the package \"bird2\"");
}

static void forget_process(struct bird *bird)
{
    if (bird->pidfd >= 0) {
        close(bird->pidfd);
    }
    bird->pidfd = -1;
}

static void find_process(struct bird *bird)
{
    int pid = 0;
    forget_process(bird);
    bird->pidfd = detached_find(PID_FILE_OPTION, bird->pid_file, &pid);
    if (bird->pidfd >= 0) {
        log_info("bgp.bird", "pid=%d", pid);
    }
}

struct bird *bird_open(const char *state_dir)
{
    struct bird *bird = xcalloc(1, sizeof *bird);
    bird->dir = xasprintf("%s/bgp", state_dir);
    bird->config = xasprintf("%s/bird.conf", bird->dir);
    bird->candidate = xasprintf("%s/bird.conf.new", bird->dir);
    bird->pid_file = xasprintf("%s/bird.pid", bird->dir);
    bird->socket = xasprintf("%s/bird.ctl", bird->dir);
    bird->pidfd = -1;
    bird->configured = access(bird->config, F_OK) == 0;
    if (bird->configured) {
        find_process(bird);
    }
    return bird;
}

bool bird_configured(const struct bird *bird)
{
    return bird->configured;
}

bool bird_running(const struct bird *bird)
{
    return detached_alive(bird->pidfd);
}

/* BIRD parses what peers send, so it drops root's privileges if the host has a user for it. */
static bool find_bird_group(gid_t *group)
{
    char texts[PASSWD_ENTRY_BYTES_MAX];
    struct passwd entry;
    struct passwd *found = NULL;
    if (getpwnam_r(BIRD_USER, &entry, texts, sizeof texts, &found) != 0 || found == NULL) {
        return false;
    }
    *group = entry.pw_gid;
    return true;
}

static int grant_to_group(const char *path, mode_t mode, struct error *err)
{
    gid_t group = 0;
    if (find_bird_group(&group) && (chown(path, (uid_t)-1, group) < 0 || chmod(path, mode) < 0)) {
        return error_errno(err, errno, "Failed to give BIRD access to %s", path);
    }
    return STATUS_OK;
}

/* With `recovering`, BIRD asks its peers to keep the routes that they still have from the former process. */
static int start_process(struct bird *bird, bool recovering, struct error *err)
{
    if (bird_check_installed(err) != STATUS_OK) {
        return (int)err->code;
    }
    find_process(bird); /* A start that timed out may have succeeded since. */
    if (bird_running(bird)) {
        return STATUS_OK;
    }
    /* BIRD opens the PID file after it has dropped its privileges, and cannot create files in the directory. */
    if (file_write_atomic(bird->pid_file, "", 0, 0600, err) != STATUS_OK ||
        grant_to_group(bird->pid_file, 0660, err) != STATUS_OK) {
        return (int)err->code;
    }
    char *pid_option = xasprintf(PID_FILE_OPTION "%s", bird->pid_file);
    char group_text[24];
    const char *arguments[12] = {"bird", pid_option, "-c", bird->config, "-s", bird->socket};
    size_t count = 6;
    gid_t group = 0;
    if (find_bird_group(&group)) {
        snprintf(group_text, sizeof group_text, "-g%u", (unsigned)group);
        arguments[count++] = "-u" BIRD_USER;
        arguments[count++] = group_text;
    }
    if (recovering) {
        arguments[count++] = "-R";
    }
    const int status = tool__run(arguments, NULL, NULL, err);
    free(pid_option);
    if (status != STATUS_OK) {
        return status;
    }
    find_process(bird);
    bird->loaded = true;
    return bird_running(bird) ? STATUS_OK : error_set(err, STATUS_INTERNAL, "BIRD exited immediately");
}

int bird_restore(struct bird *bird, struct error *err)
{
    return !bird->configured || bird_running(bird) ? STATUS_OK : start_process(bird, true, err);
}

static bool is_stored(const struct bird *bird, const struct buf *text)
{
    struct buf stored = {0};
    const bool same = file_read(bird->config, CONFIG_BYTES_MAX, &stored, ERROR_IGNORED) == STATUS_OK &&
                      str_eq(stored.data, text->data);
    buf_free(&stored);
    return same;
}

/* Replaces the configuration only by one that BIRD accepts, because a signal cannot report that it does not. The
 * file holds passwords, so only root and BIRD's group may read it. */
static int store_config(struct bird *bird, const struct buf *text, struct error *err)
{
    if (bird_check_installed(err) != STATUS_OK || dir_make(bird->dir, 0700, err) != STATUS_OK ||
        grant_to_group(bird->dir, 0750, err) != STATUS_OK ||
        file_write_atomic(bird->candidate, text->data, text->len, 0600, err) != STATUS_OK ||
        grant_to_group(bird->candidate, 0640, err) != STATUS_OK ||
        TOOL(err, "bird", "-p", "-c", bird->candidate) != STATUS_OK) {
        return (int)err->code;
    }
    if (rename(bird->candidate, bird->config) < 0) {
        return error_errno(err, errno, "Failed to replace %s", bird->config);
    }
    bird->configured = true;
    bird->loaded = false;
    return file_sync_parent(bird->config, err);
}

int bird_apply(struct bird *bird, const struct bgp_identity *identity, const Covey__Internal__V1__BgpPlan *plan,
               struct error *err)
{
    const bool was_configured = bird->configured;
    struct own_addresses *own = xcalloc(plan->n_peers + 1, sizeof *own);
    for (size_t i = 0; i < plan->n_peers; i++) {
        own[i] = bgp_addresses_towards(plan->peers[i]->address);
    }
    struct buf text = {0};
    int status = bird_config_write(identity, plan, own, &text, err);
    if (status == STATUS_OK && !is_stored(bird, &text)) {
        status = store_config(bird, &text, err);
    }
    buf_free(&text);
    free(own);
    if (status != STATUS_OK || (!bird_running(bird) && start_process(bird, was_configured, err) != STATUS_OK)) {
        return (int)err->code;
    }
    if (!bird->loaded && pidfd_send_signal(bird->pidfd, SIGHUP, NULL, 0) < 0) {
        return error_errno(err, errno, "Failed to reload BIRD");
    }
    bird->loaded = true;
    return STATUS_OK;
}

void bird_stop(struct bird *bird)
{
    detached_stop(bird->pidfd, STOP_GRACE_MS);
    forget_process(bird);
}

int bird_remove(struct bird *bird, struct error *err)
{
    bird_stop(bird);
    bird->configured = false;
    return dir_remove_all(bird->dir, err);
}
