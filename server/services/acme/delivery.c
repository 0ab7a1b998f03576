/* The leader's calls to the members. It remembers in memory who has the certificate, so a new leader sends it to all
 * once. See acme.h. */
#include "acme.h"

#include "server/cluster/members.h"
#include <stdlib.h>
#include <string.h>

enum { CALL_MS = 10000 };

static struct {
    pthread_mutex_t lock;               /* protects the rest */
    char fingerprint[FINGERPRINT_SIZE]; /* "" while there is no certificate */
    uint64_t term;
    uint64_t *members;
    size_t count;
} delivered = {.lock = PTHREAD_MUTEX_INITIALIZER};

struct round {
    const Covey__Internal__V1__View *view;
    const char *method;
    const ProtobufCMessage *request;
    pthread_mutex_t lock; /* protects `failures` */
    struct buf failures;
};

static bool is_reachable(const Covey__Internal__V1__ViewMember *member)
{
    return member->id == daemon_id(the_daemon) ||
           (member->state != MEMBER_PENDING && member_online(the_daemon, member->id));
}

static bool call_member(struct round *round, const Covey__Internal__V1__ViewMember *member, struct arena *arena)
{
    const struct rpc_options options = {.timeout_ms = CALL_MS};
    struct error err = ERROR_INIT;
    ProtobufCMessage *response = NULL;
    struct rpc_channel *channel = member_channel(the_daemon, member->id, &err);
    const bool done = channel != NULL && rpc_unary(channel, "covey.internal.v1.AcmeMembers", round->method,
                                                   round->request, &response, arena, &options, &err) == STATUS_OK;
    rpc_channel_unref(channel);
    if (!done) {
        pthread_mutex_lock(&round->lock);
        buf_printf(&round->failures, "%s%s: %s", round->failures.len > 0 ? "; " : "", member->name, err.text);
        pthread_mutex_unlock(&round->lock);
    }
    return done;
}

static void ask_for_challenges(void *ud, size_t index, struct arena *arena)
{
    struct round *round = ud;
    if (is_reachable(round->view->members[index])) {
        call_member(round, round->view->members[index], arena);
    }
}

const char *acme__serve_challenges(const char *thumbprint, const char *address, struct arena *arena)
{
    Covey__Internal__V1__ServeAcmeChallengesRequest request = COVEY__INTERNAL__V1__SERVE_ACME_CHALLENGES_REQUEST__INIT;
    request.thumbprint = (char *)thumbprint;
    request.address = (char *)address;
    const struct view *view = view_get();
    struct round round = {view->message, "ServeChallenges", &request.base, PTHREAD_MUTEX_INITIALIZER};
    members_each(view->message->n_members, ask_for_challenges, &round);
    view_unref(view);
    const char *failures = arena_strdup(arena, round.failures.len > 0 ? round.failures.data : "");
    buf_free(&round.failures);
    return failures;
}

static bool lacks_certificate(const Covey__Internal__V1__ViewMember *member)
{
    pthread_mutex_lock(&delivered.lock);
    bool lacks = delivered.fingerprint[0] != '\0';
    for (size_t i = 0; i < delivered.count && lacks; i++) {
        lacks = delivered.members[i] != member->id;
    }
    pthread_mutex_unlock(&delivered.lock);
    return lacks && is_reachable(member);
}

static void send_certificate(void *ud, size_t index, struct arena *arena)
{
    struct round *round = ud;
    const Covey__Internal__V1__ViewMember *member = round->view->members[index];
    if (lacks_certificate(member) && call_member(round, member, arena)) {
        pthread_mutex_lock(&delivered.lock);
        delivered.members = xrealloc(delivered.members, (delivered.count + 1) * sizeof *delivered.members);
        delivered.members[delivered.count++] = member->id;
        pthread_mutex_unlock(&delivered.lock);
    }
}

const char *acme__deliver(const struct acme_row *row, struct arena *arena)
{
    Covey__Internal__V1__InstallAcmeCertificateRequest request =
        COVEY__INTERNAL__V1__INSTALL_ACME_CERTIFICATE_REQUEST__INIT;
    char fingerprint[FINGERPRINT_SIZE];
    const uint64_t term = daemon_term(the_daemon);
    if (cert_fingerprint(row->certificate, fingerprint, ERROR_IGNORED) != STATUS_OK) {
        fingerprint[0] = '\0';
    }
    pthread_mutex_lock(&delivered.lock);
    if (term != delivered.term || !str_eq(fingerprint, delivered.fingerprint)) {
        memcpy(delivered.fingerprint, fingerprint, sizeof fingerprint);
        delivered.term = term;
        delivered.count = 0;
    }
    pthread_mutex_unlock(&delivered.lock);
    request.certificate = (char *)row->certificate;
    request.key = (char *)row->key;
    const struct view *view = view_get();
    struct round round = {view->message, "InstallCertificate", &request.base, PTHREAD_MUTEX_INITIALIZER};
    if (fingerprint[0] != '\0') {
        members_each(view->message->n_members, send_certificate, &round);
    }
    view_unref(view);
    const char *failures = arena_strdup(arena, round.failures.len > 0 ? round.failures.data : "");
    buf_free(&round.failures);
    return failures;
}

bool acme__delivery_due(void)
{
    const struct view *view = view_get();
    bool due = false;
    for (size_t i = 0; i < view->message->n_members && !due; i++) {
        due = lacks_certificate(view->message->members[i]);
    }
    view_unref(view);
    return due;
}
