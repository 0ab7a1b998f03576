/* coveyd: one member. Starts its parts in order, waits for a signal, stops them in reverse. Running containers are left alone unless a shutdown was asked for. */
#include "route.h"
#include "shared_writes.h"

#include "lists.h"
#include "nouns.h"
#include "proto/rpc/open_calls.h"
#include "server/agent/host.h"
#include "server/agent/images/download.h"
#include "server/agent/network/networks.h"
#include "server/agent/storage/storage.h"
#include "server/agent/system/host_config.h"
#include "server/core/audit/audit.h"
#include "server/core/base/identity.h"
#include "server/core/listener/listener.h"
#include "server/cluster/connections.h"
#include "server/cluster/host_names.h"
#include "server/cluster/upgrade.h"
#include "server/cluster/upgrade_wait.h"
#include "server/core/events/events.h"
#include "server/services/bgp/speaker.h"
#include "server/services/instances/instance.h"
#include "server/services/networks/networks_member.h"
#include "server/core/operations/operations.h"
#include "server/ha/evacuation/host_shutdown.h"
#include "server/services/ceph/ceph.h"
#include "server/ha/incidents/reboots.h"
#include "server/ha/recovery/offline.h"
#include "server/ha/recovery/recovery.h"
#include "server/ha/replicas/guard.h"
#include "server/ha/replicas/shutdown.h"
#include "server/ha/site/host_power.h"
#include "server/ha/site/shutdown_run.h"
#include "server/core/warnings/warnings.h"
#include "reserve_ids.h"
#include "restart.h"
#include "server/core/base/state.h"
#include "server/core/base/view.h"
#include "storage/idle_readers.h"
#include "stopping.h"
#include <errno.h>
#include <getopt.h>
#include <grp.h>
#include <limits.h>
#include <malloc.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <unistd.h>

enum {
    STOP_GRACE_MS = 2000,
    MALLOC_ARENAS = 2,
    /* Fixed, because glibc otherwise raises both after the 16 MiB of one password check, and then keeps that much for ever. */
    MALLOC_MMAP_BYTES = 2 << 20,
    MALLOC_TRIM_BYTES = 4 << 20,
    MALLOC_TRIM_SECONDS = 30,
    START_POLL_MS = 20,
    BLOCKED_POLL_MS = 200,
    INHERITED_LOCK_MS = 3000,
    STOP_LIMIT_MS = 15 * 1000, /* from the end of all that is waited for on purpose to the end of the process */
};

static struct daemon daemon_object;
struct daemon *the_daemon = &daemon_object;

static const char usage[] = "usage: coveyd [--dir DIR] [--group GROUP] [--logfile FILE] [--debug] [--verbose] [--no-gateway]\n"
                            "       coveyd reserve-ids   reserve the IDs of containers in /etc/subuid and /etc/subgid\n"
                            "  --dir DIR       state directory (default $COVEY_DIR or /var/lib/covey)\n"
                            "  --group GROUP   members of this group may use the local sockets, besides root\n"
                            "  --logfile FILE  append the log to FILE instead of stderr\n"
                            "  --debug         log everything\n"
                            "  --no-gateway    do not start covey-gateway (it runs as a separate systemd unit)\n";

struct options {
    const char *dir, *group, *logfile;
    bool debug, no_gateway;
};

static int parse(int argc, char **argv, struct options *options)
{
    static const struct option table[] = {{"dir", required_argument, NULL, 'D'}, {"group", required_argument, NULL, 'g'}, {"logfile", required_argument, NULL, 'l'},
        {"debug", no_argument, NULL, 'd'}, {"verbose", no_argument, NULL, 'v'}, {"no-gateway", no_argument, NULL, 'n'}, {"help", no_argument, NULL, 'h'}, {0}};
    options->dir = getenv("COVEY_DIR");
    for (int c; (c = getopt_long(argc, argv, "D:g:l:dvnh", table, NULL)) != -1;) {
        switch (c) {
        case 'D': options->dir = optarg; break;
        case 'g': options->group = optarg; break;
        case 'l': options->logfile = optarg; break;
        case 'd': options->debug = true; break;
        case 'v': break;
        case 'n': options->no_gateway = true; break;
        case 'h': fputs(usage, stdout); exit(0);
        default: fputs(usage, stderr); return -1;
        }
    }
    if (optind < argc) {
        fprintf(stderr, "coveyd: unexpected argument \"%s\"\n%s", argv[optind], usage);
        return -1;
    }
    options->dir = options->dir != NULL ? options->dir : "/var/lib/covey";
    return 0;
}

static struct rpc_channel *host_channel(void *ud, const char *address)
{
    return address != NULL ? member_channel_by_address(ud, address) : member_channel(ud, daemon_id(ud), ERROR_IGNORED);
}

static int load_identity(struct daemon *daemon, struct error *err)
{
    uint64_t id;
    if (local_member_id(daemon->local, &id, err) != STATUS_OK) {
        return err->code;
    }
    char *clustered = local_state_get(daemon->local, "clustered"), *name = local_state_get(daemon->local, "name");
    state_set_identity(daemon, id, clustered != NULL, name != NULL ? name : "");
    int status = join_prepare(daemon, err);
    char *database = xasprintf("%s/database", daemon->dir);
    if (status == STATUS_OK && clustered == NULL && !db_exists(database)) {
        status = db_bootstrap(database, 1, err); /* a standalone server is a cluster of one */
    }
    free(database);
    free(clustered);
    free(name);
    return status;
}

static void bind_services(struct daemon *daemon)
{
    host_bind(daemon->host);
    raft_transport_bind();
    admin_bind();
    membership_bind();
    connections_bind();
    cluster_service_bind();
    groups_bind();
    bootstrap_register();
    join_register();
    join_watch_agent(stop_counted);
    events_init(daemon);
    operations_init(daemon);
    warnings_bind();
    warnings_report_bind(daemon);
    nouns_bind(daemon);
    lists_intercept();
    shared_writes_intercept();
}

static struct rpc_server *grpc_local, *grpc_tls;

/* For a new start in this process. */
static void keep_sockets(int fds[RESTART_SOCKETS_MAX])
{
    fds[0] = grpc_local != NULL ? rpc_server_keep(grpc_local) : -1;
    fds[1] = gateway_keep();
    listener_keep(fds + 2);
}

static int open_sockets(struct daemon *daemon, bool gateway, struct error *err)
{
    int64_t gid = -1;
    if (daemon->group != NULL) {
        struct group *group = getgrnam(daemon->group);
        if (group == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "no group named \"%s\"", daemon->group);
        }
        gid = group->gr_gid;
    }
    char *local = xasprintf("%s/grpc.socket", daemon->dir);
    struct identity identity = {0};
    identity_copy(&identity);
    grpc_tls = rpc_server_tls(&identity, daemon->dir, err);
    if (grpc_tls != NULL) {
        identity_serve(grpc_tls);
        grpc_local = rpc_server_listen_unix(local, gid, err);
    }
    identity_free(&identity);
    free(local);
    return grpc_local == NULL ? (int)err->code : gateway ? gateway_listen(daemon, gid, err) : STATUS_OK;
}

/* Newer code has changed the database of a member of a cluster: the text that the others' levels would have given. */
static int open_database(struct daemon *daemon, struct error *err)
{
    int status = leave_is_removed() ? STATUS_OK : state_open_database(daemon, err);
    if (status == STATUS_FAILED_PRECONDITION && daemon_clustered(daemon)) {
        error_prefix(err, "failed to ensure schema: this node's version is behind, please upgrade");
    }
    return status;
}

/* A daemon that holds the lock but has no unix.socket is about to exit: it has answered the shutdown request already, so its successor waits.
 * A killed daemon leaves its socket, and a program that it was starting holds the lock until exec, so there is a short wait in any case. */
static int lock_directory(struct daemon *daemon, struct error *err)
{
    char *socket = xasprintf("%s/unix.socket", daemon->dir);
    int64_t began_ms = time_mono_ms();
    while (time_mono_ms() - began_ms < (access(socket, F_OK) != 0 ? STOP_LIMIT_MS : INHERITED_LOCK_MS)) {
        if (daemon_lock(daemon, ERROR_IGNORED) == STATUS_OK) {
            free(socket);
            return STATUS_OK;
        }
        usleep(START_POLL_MS * 1000);
    }
    free(socket);
    return daemon_lock(daemon, err);
}

static int before_start(void *ud, const Covey__Internal__V1__InstanceSpec *spec, struct error *err)
{
    if (join_check_start(ud, err) != STATUS_OK || site_shutdown_check_start(err) != STATUS_OK) {
        return err->code;
    }
    return guard_before_start(ud, spec, err);
}

static int start(struct daemon *daemon, const struct options *options, struct error *err)
{
    char *database = xasprintf("%s/database", daemon->dir);
    int status = dir_make(daemon->dir, 0711, err);
    status = status == STATUS_OK ? restart_wait_room(daemon, err) : status;
    status = status == STATUS_OK ? dir_make(database, 0700, err) : status;
    status = status == STATUS_OK ? lock_directory(daemon, err) : status;
    status = status == STATUS_OK ? local_db_open(database, &daemon->local, err) : status;
    status = status == STATUS_OK ? patch_local(daemon, err) : status;
    status = status == STATUS_OK ? identity_init(daemon, err) : status;
    status = status == STATUS_OK ? recovery_resume(daemon, err) : status;
    free(database);
    if (status != STATUS_OK || leave_resume(daemon, err) != STATUS_OK || load_identity(daemon, err) != STATUS_OK) {
        return err->code;
    }
    view_load(daemon);
    address_load(daemon);
    struct host_config host = {.state_dir = daemon->dir, .channel = host_channel, .ud = daemon, .status_changed = attach_instance_changed,
                               .before_start = before_start, .addresses_changed = daemon_changed};
    struct rpc_policy policy = {.ud = daemon, .classify = view_classify, .route = route_call, .route_now = route_now, .here_now = here_now, .confirm = confirm_call, .admit = admit_call};
    attach_init(daemon); /* the host reports statuses from its start on */
    host_names_start();
    status = host_start(&host, &daemon->host, err);
    status = status == STATUS_OK ? leave_finish(daemon, err) : status;
    if (status == STATUS_OK) {
        /* Requests arrive before the database is open. A rescue must not open it a second time meanwhile. */
        status = forming_begin(err);
    }
    if (status == STATUS_OK) {
        bind_services(daemon);
        rpc_set_policy(&policy);
        view_on_change(rpc_recheck_open_calls);
        controller_start(daemon);
        status = open_sockets(daemon, !options->no_gateway, err);
    }
    status = status == STATUS_OK ? listener_start(daemon, grpc_tls, err) : status;
    status = status == STATUS_OK ? listener_open(daemon, err) : status;
    inherited_close();
    if (status == STATUS_OK && !options->no_gateway) { /* before the database: who asks meanwhile is told to wait */
        status = gateway_start(daemon, err);
    }
    status = status == STATUS_OK ? epoch_check_start(daemon, err) : status;
    crash_point("start:checked");
    status = status == STATUS_OK ? open_database(daemon, err) : status;
    if (status == STATUS_OK) {
        forming_end();
        attach_start(daemon);
        upgrade_start(daemon);
        status = join_resume(daemon, err);
    }
    return status;
}

enum patch_state { PATCH_DONE, PATCH_LATER, PATCH_FATAL };

/* The patch file for the replicated database; runs before anything is served. */
static enum patch_state patch_state(struct daemon *daemon, struct error *err)
{
    if (recovery_failed(err) || address_refused(err)) {
        return PATCH_FATAL;
    }
    int status = patch_global(daemon, err);
    bool later = status == STATUS_UNAVAILABLE || status == STATUS_UNKNOWN || status == STATUS_DEADLINE_EXCEEDED;
    return status == STATUS_OK ? PATCH_DONE : later ? PATCH_LATER : PATCH_FATAL;
}

/* Ready once a leader has told what the other members are, and all of them can serve together; until then clients get a clear refusal. Returns the
 * signal that ended the wait, 0 = ready, -1 = this member must not run. */
static int wait_ready(struct daemon *daemon, sigset_t *signals, struct error *err)
{
    for (unsigned seen = 0;;) {
        enum upgrade_state state = leave_is_removed() ? UPGRADE_UNKNOWN : upgrade_judge(daemon, err);
        bool leader = daemon_leads(daemon) || daemon_leader_id(daemon) != 0 || attach_known_leader() != 0;
        enum patch_state patch = leader || recovery_failed(err) || address_refused(err) ? patch_state(daemon, err) : PATCH_LATER;
        if (patch == PATCH_FATAL || state == UPGRADE_FATAL || (state == UPGRADE_SERVE && patch == PATCH_DONE)) {
            return patch == PATCH_FATAL || state == UPGRADE_FATAL ? -1 : 0;
        }
        if (state == UPGRADE_BLOCKED && daemon_phase() == DAEMON_STARTING) {
            log_warn("daemon.blocked", "text=\"" DAEMON_BLOCKED_TEXT "\"");
            daemon_set_phase(DAEMON_BLOCKED);
            nouns_blocked(daemon);
        }
        if (state == UPGRADE_BLOCKED) {
            upgrade_report_wait(time_mono_ms() - daemon->started_ms);
        }
        seen = state_wait_change(seen, state == UPGRADE_BLOCKED ? BLOCKED_POLL_MS : START_POLL_MS);
        struct timespec now = {0, 0};
        int signal = sigtimedwait(signals, NULL, &now);
        if (signal > 0 && signal != SIGHUP) {
            return signal;
        }
    }
}

static void return_idle_memory(void)
{
    struct db *db = state_enter_db(ERROR_IGNORED); /* there is none during a join */
    if (db != NULL) {
        db_close_idle_readers(db);
        state_leave_db();
    }
    malloc_trim(0);
}

/* Returns the signal that ends the daemon. Meanwhile it returns the free memory that a start, a join or a burst of requests has left. */
static int wait_for_stop(const sigset_t *signals)
{
    for (;;) {
        int signal = sigtimedwait(signals, NULL, &(struct timespec){.tv_sec = MALLOC_TRIM_SECONDS});
        if (signal > 0 && signal != SIGHUP) {
            return signal;
        }
        return_idle_memory();
    }
}

static void *end_stop(void *ud)
{
    int signal = (int)(intptr_t)ud;
    usleep(STOP_LIMIT_MS * 1000);
    log_error("daemon.stopping", "text=\"no longer waiting for calls that ignore cancellation\"");
    _exit(signal == DAEMON_RESTART_SIGNAL ? restart_in_place() : signal < 0 ? 1 : 0); /* as safe as a kill: nothing that was acknowledged is in memory alone */
}

/* The stop ends in any case, even when a handler hangs in a system call. */
static void limit_stop(int signal)
{
    pthread_t thread;
    if (pthread_create(&thread, NULL, end_stop, (void *)(intptr_t)signal) == 0) {
        pthread_detach(thread);
    }
}

/* Announces the stop of this member alone, and evacuates it. Returns how the stop continues. */
static struct stop_manner prepare_stop(struct daemon *daemon, struct stop_manner how)
{
    /* covey-shutdown.service is not active while covey.service is still starting, as it is without a quorum. */
    how.instances = how.instances || (how.wait && host_power_is_going_down());
    if (how.instances) {
        replicas_shutdown_begin();
    }
    if (how.instances && how.wait) {
        ceph_announce_shutdown();
    }
    if (how.instances) {
        reboot_announce();
    }
    if (how.instances && how.wait) { /* while this member still serves */
        how.wait = host_shutdown_evacuate(daemon, stop_signalled_again);
    }
    if (how.instances && how.wait) {
        ceph_prepare_shutdown(stop_signalled_again);
    }
    return how;
}

static void stop(struct daemon *daemon, int signal)
{
    const struct stop_manner asked = stop_manner(signal);
    const bool whole_cluster = site_shutdown_run(stop_signalled_again);
    const struct stop_manner how = whole_cluster ? (struct stop_manner){.instances = true} : prepare_stop(daemon, asked);
    daemon_set_phase(DAEMON_STOPPING);
    host_limit_bucket_requests();
    log_info("daemon.stopping", "instances=%s wait=%d", how.instances ? "stop" : "keep", how.wait);
    if (signal == DAEMON_RESTART_SIGNAL) {
        restart_keep_sockets();
    } else if (!whole_cluster) { /* who has left has nothing to give */
        handover(daemon); /* first: stopping instances may take long */
    }
    if (how.wait) {
        stop_wait(daemon);
    }
    background_end();
    if (how.instances) {
        bgp_speaker_down();
        instances_stop_all(daemon, how.wait);
        if (!whole_cluster) {
            replicas_shutdown_end(how.wait);
        }
        host_networks_down(daemon->host);
        host_pools_down(daemon->host);
        ceph_finish_shutdown(stop_signalled_again);
    }
    limit_stop(signal);
    gateway_unlink();
    stop_answer(); /* the gateway delivers it while it drains */
    gateway_stop();
    epoch_stop();
    upgrade_stop();
    attach_stop();
    controller_stop();
    operations_lead(false);
    listener_stop();
    identity_serve(NULL);
    rpc_server_destroy(grpc_local, STOP_GRACE_MS);
    rpc_server_destroy(grpc_tls, STOP_GRACE_MS);
    audit_stop();
    networks_sync_stop();
    state_close_database(daemon);
    members_forget_channels();
    background_join();
    host_stop(daemon->host);
    local_db_close(daemon->local);
    rpc_shutdown();
    log_info("daemon.stopped", "dir=%s", daemon->dir);
}

int main(int argc, char **argv)
{
    struct options options = {0};
    char dir[PATH_MAX];
    if (argc > 1 && strcmp(argv[1], "offline") == 0) {
        return offline_main(argc - 1, argv + 1);
    }
    if (argc > 1 && strcmp(argv[1], "reserve-ids") == 0) {
        return reserve_ids_main(argc - 1, argv + 1);
    }
    restart_remember(argv, keep_sockets);
    if (parse(argc, argv, &options) != 0) {
        return 2;
    }
    mallopt(M_ARENA_MAX, MALLOC_ARENAS);
    mallopt(M_MMAP_THRESHOLD, MALLOC_MMAP_BYTES);
    mallopt(M_TRIM_THRESHOLD, MALLOC_TRIM_BYTES);
    log_init("coveyd", options.debug ? LOG_LEVEL_DEBUG : LOG_LEVEL_INFO);
    if (options.logfile != NULL) {
        log_to_file(options.logfile);
    }
    struct rlimit files = {65536, 65536};
    setrlimit(RLIMIT_NOFILE, &files); /* best effort: a low limit shows up as failed accepts */
    sigset_t signals;
    sigemptyset(&signals);
    for (int i = 0; i < 6; i++) {
        sigaddset(&signals, (int[]){SIGTERM, SIGINT, SIGQUIT, SIGPWR, SIGHUP, DAEMON_RESTART_SIGNAL}[i]);
    }
    pthread_sigmask(SIG_BLOCK, &signals, NULL); /* before any thread: main waits for them */
    signal(SIGPIPE, SIG_IGN);
    struct error err = ERROR_INIT;
    if (dir_make(options.dir, 0711, &err) != STATUS_OK || realpath(options.dir, dir) == NULL) {
        fprintf(stderr, "coveyd: %s: %s\n", options.dir, err.code != STATUS_OK ? err.text : strerrordesc_np(errno));
        return 1;
    }
    the_daemon->dir = xstrdup(dir);
    the_daemon->group = options.group != NULL ? xstrdup(options.group) : NULL;
    the_daemon->started_ms = time_mono_ms();
    gethostname(the_daemon->hostname, sizeof the_daemon->hostname - 1);
    registry_init();
    rpc_init();
    if (start(the_daemon, &options, &err) != STATUS_OK) {
        log_error("daemon.start", "error=\"%s\"", err.text);
        fprintf(stderr, "coveyd: %s\n", err.text);
        return 1;
    }
    int ended = wait_ready(the_daemon, &signals, &err);
    if (ended == 0) {
        upgrade_report_wait(0);
        daemon_set_phase(DAEMON_READY);
        log_info("daemon.ready", "id=%llu ms=%lld", (unsigned long long)daemon_id(the_daemon), (long long)(time_mono_ms() - the_daemon->started_ms));
        nouns_ready(the_daemon);
        ended = wait_for_stop(&signals);
    }
    if (ended < 0) {
        log_error("daemon.start", "error=\"%s\"", err.text);
        fprintf(stderr, "coveyd: %s\n", err.text);
    }
    stop(the_daemon, ended);
    if (ended == DAEMON_RESTART_SIGNAL) {
        return restart_in_place();
    }
    return ended < 0 ? 1 : 0;
}
