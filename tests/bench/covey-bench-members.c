/* Simulated members for tests/bench/plot. Each has its own certificate and TLS connection, joins with the real
 * protocol, keeps an Attach stream, reports every two seconds and acknowledges every view. It has no database and
 * serves nothing, so the cluster must have no pools or networks, and real members for all database roles.
 *
 * covey-bench-members LEADER_ADDRESS CLUSTER_CERT PASSWORD OWN_HOST SCHEMA API SCHEMA_FLOOR API_FLOOR
 *
 * Each line of standard input is a number of members to add; the program prints "ok" when they have joined. It exits at
 * the end of its input, and with 2 after any error or if the leader closes a stream. */
#include "covey/internal/v1/membership.pb-c.h"
#include "proto/rpc/rpc.h"

#include <err.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/utsname.h>
#include <unistd.h>

enum { MEMBERS_MAX = 1024, REPORT_INTERVAL_MS = 2000, REPORT_GROUPS = 100, FIRST_PORT = 20000, CERT_BYTES_MAX = 65536 };
enum { ARG_ADDRESS = 1, ARG_CERT, ARG_PASSWORD, ARG_HOST, ARG_SCHEMA, ARG_API, ARG_SCHEMA_FLOOR, ARG_API_FLOOR, ARGS };

static const char service[] = "covey.internal.v1.Membership";
static char **arguments;

struct member {
    struct rpc_call *stream;
    Covey__Internal__V1__MemberReport report;
};

static struct {
    char fingerprint[FINGERPRINT_SIZE];
    pthread_mutex_t lock; /* protects the rest */
    struct member members[MEMBERS_MAX];
    size_t count;
} simulation = {.lock = PTHREAD_MUTEX_INITIALIZER};

static int64_t number_argument(int index)
{
    int64_t value = 0;
    if (parse_i64(arguments[index], 0, INT32_MAX, &value) != 0) {
        errx(2, "argument %d must be a number", index);
    }
    return value;
}

/* The caller holds the lock. */
static void send_report(struct member *member)
{
    struct error err = ERROR_INIT;
    member->report.sequence++;
    member->report.instances_complete = member->report.sequence == 1;
    if (rpc_try_send(member->stream, &member->report.base, &err) != STATUS_OK) {
        errx(2, "report: %s", err.text);
    }
}

static bool on_leader_report(struct rpc_call *call, const ProtobufCMessage *message, void *ud)
{
    struct member *member = ud;
    const Covey__Internal__V1__LeaderReport *report = (const Covey__Internal__V1__LeaderReport *)message;
    if (report == NULL) {
        errx(2, "the leader closed a stream");
    }
    if (report->view != NULL) {
        pthread_mutex_lock(&simulation.lock);
        member->report.view_revision = report->view->revision;
        send_report(member);
        pthread_mutex_unlock(&simulation.lock);
    }
    return true;
}

/* Spreads the reports over the interval, as independent hosts do. */
static void *reporter_main(void *ud)
{
    for (size_t group = 0;; group = (group + 1) % REPORT_GROUPS) {
        usleep(REPORT_INTERVAL_MS * 1000 / REPORT_GROUPS);
        pthread_mutex_lock(&simulation.lock);
        for (size_t i = group; i < simulation.count; i += REPORT_GROUPS) {
            send_report(&simulation.members[i]);
        }
        pthread_mutex_unlock(&simulation.lock);
    }
    return NULL;
}

static ProtobufCMessage *call_leader(struct rpc_channel *channel, const char *method, const ProtobufCMessage *request,
                                     struct arena *arena)
{
    struct error err = ERROR_INIT;
    ProtobufCMessage *response = NULL;
    if (rpc_unary(channel, service, method, request, &response, arena, NULL, &err) != STATUS_OK) {
        errx(2, "%s: %s", method, err.text);
    }
    return response;
}

static void attach(struct rpc_channel *channel, const Covey__Internal__V1__AcceptResponse *accepted)
{
    struct error err = ERROR_INIT;
    struct member *member = &simulation.members[simulation.count];
    covey__internal__v1__member_report__init(&member->report);
    member->report.id = accepted->id;
    member->report.epoch = accepted->epoch;
    member->report.schema = number_argument(ARG_SCHEMA);
    member->report.api_extensions = number_argument(ARG_API);
    member->report.schema_floor = number_argument(ARG_SCHEMA_FLOOR);
    member->report.api_floor = number_argument(ARG_API_FLOOR);
    member->report.takes_changes = true;
    member->stream = rpc_open(channel, service, "Attach", NULL, &(struct rpc_options){.timeout_ms = -1}, &err);
    if (member->stream == NULL) {
        errx(2, "Attach: %s", err.text);
    }
    pthread_mutex_lock(&simulation.lock);
    send_report(member);
    simulation.count++;
    pthread_mutex_unlock(&simulation.lock);
    rpc_on_message(member->stream, on_leader_report, member);
}

static void join(void)
{
    struct error err = ERROR_INIT;
    struct arena arena;
    struct identity identity = {0};
    struct utsname host;
    char join_id[37];
    arena_init(&arena);
    uname(&host);
    uuid_new(join_id);
    char *name = arena_printf(&arena, "simulated%zu", simulation.count + 1);
    if (identity_create(name, &identity, &err) != STATUS_OK) {
        errx(2, "%s", err.text);
    }
    struct rpc_channel *channel = rpc_channel_tls(arguments[ARG_ADDRESS], simulation.fingerprint, NULL, &identity);

    Covey__Internal__V1__IntroduceRequest introduce = COVEY__INTERNAL__V1__INTRODUCE_REQUEST__INIT;
    introduce.name = name;
    introduce.certificate = identity.cert_pem;
    introduce.password = arguments[ARG_PASSWORD];
    call_leader(channel, "Introduce", &introduce.base, &arena);

    Covey__Internal__V1__AcceptRequest accept = COVEY__INTERNAL__V1__ACCEPT_REQUEST__INIT;
    accept.name = name;
    accept.address = arena_printf(&arena, "%s:%zu", arguments[ARG_HOST], FIRST_PORT + simulation.count);
    accept.schema = number_argument(ARG_SCHEMA);
    accept.api_extensions = number_argument(ARG_API);
    accept.architecture = host.machine;
    accept.join_id = join_id;
    const Covey__Internal__V1__AcceptResponse *accepted =
        (Covey__Internal__V1__AcceptResponse *)call_leader(channel, "Accept", &accept.base, &arena);
    attach(channel, accepted);

    Covey__Internal__V1__CompleteRequest complete = COVEY__INTERNAL__V1__COMPLETE_REQUEST__INIT;
    complete.id = accepted->id;
    complete.join_id = join_id;
    call_leader(channel, "Complete", &complete.base, &arena);
    rpc_channel_unref(channel); /* the stream keeps the connection */
    identity_free(&identity);
    arena_clear(&arena);
}

int main(int argc, char **argv)
{
    struct error err = ERROR_INIT;
    struct buf certificate = {0};
    pthread_t reporter;
    if (argc != ARGS) {
        errx(2, "usage: LEADER_ADDRESS CLUSTER_CERT PASSWORD OWN_HOST SCHEMA API SCHEMA_FLOOR API_FLOOR");
    }
    arguments = argv;
    if (file_read(argv[ARG_CERT], CERT_BYTES_MAX, &certificate, &err) != STATUS_OK ||
        cert_fingerprint(certificate.len > 0 ? certificate.data : "", simulation.fingerprint, &err) != STATUS_OK) {
        errx(2, "%s", err.text);
    }
    buf_free(&certificate);
    registry_init();
    rpc_init();
    if (pthread_create(&reporter, NULL, reporter_main, NULL) != 0) {
        errx(2, "cannot start a thread");
    }
    for (char line[32]; fgets(line, sizeof line, stdin) != NULL;) {
        long more = strtol(line, NULL, 10);
        if (more < 0 || (size_t)more > MEMBERS_MAX - simulation.count) {
            errx(2, "there can be at most %d members", MEMBERS_MAX);
        }
        for (long i = 0; i < more; i++) {
            join();
        }
        puts("ok");
        fflush(stdout);
    }
    _exit(0); /* the streams are still open */
}
