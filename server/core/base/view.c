/* The view: what every member knows in memory of members, trust and global configuration. Made by the leader (server/cluster/view_build.c), distributed on the
 * Attach streams, kept in the local database so that a restarting member can find and trust its peers before it reaches a leader.
 *
 * A view is immutable and counted; readers take a reference under a mutex. Thread: any. */
#include "view.h"
#include "proto/rpc/account.h"

#include "authority.h"

#include "channels.h"
#include "identity.h"
#include "state.h"
#include "view_roles.h"
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <uthash.h>

enum { UNTIL_UNREADABLE = -1, UNTIL_UNREAD = -2 }; /* a certificate is parsed when it is first used: 0.1 ms, which a view has no time for */
enum { STALE_SERVERS_MAX = 256 }; /* of Raft's servers, looked at for rows that are gone */
enum { BORROWING_VIEWS_MAX = 8 }; /* in a row; the next view is a full copy, which releases the earlier ones */

struct trusted {
    const Covey__Internal__V1__ViewCertificate *certificate;
    atomic_int_least64_t until; /* end of validity, unix seconds, or one of the above */
    UT_hash_handle hh;
};

struct view_full {
    struct view pub; /* first: view_get hands out its address */
    atomic_uint references;
    struct arena arena;
    struct view_full *base; /* the view whose unchanged members, certificates and principals this one borrows, or NULL */
    unsigned depth;         /* the length of the chain of bases */
    struct trusted *by_fingerprint;
    struct trusted *entries;
};

static struct {
    pthread_mutex_t lock;
    struct view_full *current;
    struct buf persisted, certificates; /* what the local database holds, to write changes only */
    const struct view *stored;          /* whose principals it holds, or NULL if that is unknown */
} views = {.lock = PTHREAD_MUTEX_INITIALIZER};

enum { HOOKS_MAX = 8 };
static void (*on_change[HOOKS_MAX])(void);
static atomic_size_t on_change_count; /* rises after the hook is stored, because other threads may install views */

void view_on_change(void (*fn)(void))
{
    covey_assert(on_change_count < HOOKS_MAX);
    on_change[on_change_count] = fn;
    on_change_count++;
}

/* What the former view knows of the same certificate. */
static int64_t known_until(const Covey__Internal__V1__ViewCertificate *certificate, const struct view_full *former)
{
    struct trusted *known = NULL;
    if (former != NULL) {
        HASH_FIND_STR(former->by_fingerprint, certificate->fingerprint, known);
    }
    bool same = known != NULL && (known->certificate == certificate || strcmp(known->certificate->certificate, certificate->certificate) == 0);
    return same ? atomic_load(&known->until) : UNTIL_UNREAD;
}

static int64_t valid_until(struct trusted *entry)
{
    int64_t from = 0, until = atomic_load(&entry->until);
    if (until == UNTIL_UNREAD) {
        until = cert_dates(entry->certificate->certificate, &from, &until, ERROR_IGNORED) == STATUS_OK ? until : UNTIL_UNREADABLE;
        atomic_store(&entry->until, until); /* by two at once: the same */
    }
    return until;
}

/* A copy of the message, whose certificates are not indexed yet. */
static struct view_full *view_make(const Covey__Internal__V1__View *message)
{
    struct view_full *view = xcalloc(1, sizeof *view);
    arena_init(&view->arena);
    atomic_init(&view->references, 1);
    view->pub.message = (Covey__Internal__V1__View *)codec_copy(&message->base, &view->arena);
    covey_assert(view->pub.message != NULL);
    return view;
}

typedef Covey__Internal__V1__View *merge_fn(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change, struct arena *arena);

static Covey__Internal__V1__View *merge_principals(const Covey__Internal__V1__View *base, const Covey__Internal__V1__View *change, struct arena *arena)
{
    Covey__Internal__V1__View *out = arena_memdup(arena, change, sizeof *change);
    view_roles_merge(base, change, out, arena);
    return out;
}

/* Like view_make(), for a change to `base`; NULL if it belongs to another view. Every member does this for every change, so it usually copies only the change. */
static struct view_full *view_make_changed(const struct view *base, const Covey__Internal__V1__View *change, merge_fn *merge)
{
    struct view_full *view = view_make(change);
    view->base = (struct view_full *)view_ref(base);
    view->depth = view->base->depth + 1;
    view->pub.message = merge(base->message, view->pub.message, &view->arena);
    if (view->pub.message != NULL && view->depth <= BORROWING_VIEWS_MAX) {
        return view;
    }
    struct view_full *copy = view->pub.message != NULL ? view_make(view->pub.message) : NULL;
    view_unref(&view->pub);
    return copy;
}

static void index_certificates(struct view_full *view, const struct view_full *former)
{
    const Covey__Internal__V1__View *m = view->pub.message;
    view->entries = xcalloc(m->n_certificates + 1, sizeof *view->entries);
    for (size_t i = 0; i < m->n_certificates; i++) {
        struct trusted *entry = &view->entries[i];
        entry->certificate = m->certificates[i];
        atomic_init(&entry->until, known_until(entry->certificate, former));
        HASH_ADD_KEYPTR(hh, view->by_fingerprint, entry->certificate->fingerprint, strlen(entry->certificate->fingerprint), entry);
    }
}

static void views_init(void)
{
    Covey__Internal__V1__View empty = COVEY__INTERNAL__V1__VIEW__INIT;
    views.current = view_make(&empty);
}
static pthread_once_t once = PTHREAD_ONCE_INIT;

const struct view *view_get(void)
{
    pthread_once(&once, views_init);
    pthread_mutex_lock(&views.lock);
    struct view_full *view = views.current;
    atomic_fetch_add(&view->references, 1);
    pthread_mutex_unlock(&views.lock);
    return &view->pub;
}

const struct view *view_ref(const struct view *pub)
{
    atomic_fetch_add(&((struct view_full *)pub)->references, 1);
    return pub;
}

void view_unref(const struct view *pub)
{
    struct view_full *view = (struct view_full *)pub;
    while (view != NULL && atomic_fetch_sub(&view->references, 1) == 1) {
        struct view_full *base = view->base;
        HASH_CLEAR(hh, view->by_fingerprint);
        free(view->entries);
        arena_clear(&view->arena);
        free(view);
        view = base;
    }
}

const Covey__Internal__V1__ViewMember *view_member_by_id(const struct view *view, uint64_t id)
{
    for (size_t i = 0; i < view->message->n_members; i++) {
        if (view->message->members[i]->id == id) {
            return view->message->members[i];
        }
    }
    return NULL;
}

const Covey__Internal__V1__ViewMember *view_member_by_name(const struct view *view, const char *name)
{
    for (size_t i = 0; i < view->message->n_members; i++) {
        if (strcmp(view->message->members[i]->name, name) == 0) {
            return view->message->members[i];
        }
    }
    return NULL;
}

const char *view_config(const struct view *view, const char *key)
{
    for (size_t i = 0; i < view->message->n_config; i++) {
        if (strcmp(view->message->config[i]->key, key) == 0) {
            return view->message->config[i]->value;
        }
    }
    return NULL;
}

/* Members that are elsewhere now. */
static void follow_addresses(const Covey__Internal__V1__View *former, const struct view *view)
{
    for (size_t i = 0; i < former->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view_member_by_id(view, former->members[i]->id);
        if (member != NULL && strcmp(member->address, former->members[i]->address) != 0) {
            member_moved(member->id);
        }
    }
}

static atomic_ullong refused_epoch; /* found here; the view tells what others found */

uint64_t view_refused_epoch(void)
{
    const struct view *view = view_get();
    uint64_t told = view->message->refused_epoch, found = atomic_load(&refused_epoch);
    view_unref(view);
    return found > told ? found : told;
}

bool view_refuse_epoch(uint64_t epoch)
{
    bool news = epoch > view_refused_epoch();
    if (news) {
        atomic_store(&refused_epoch, epoch);
    }
    return news;
}

uint64_t view_later_leader(uint64_t epoch, uint64_t term)
{
    const Covey__Internal__V1__View sent = {.epoch = epoch, .term = term, .revision = UINT64_MAX};
    const struct view *view = view_get();
    uint64_t leader = view_supersedes(&sent, view->message) ? 0 : view->message->leader_id;
    view_unref(view);
    return leader;
}

/* Takes `made` and returns it with a reference, also when there is a newer one already. */
static const struct view *install(struct daemon *daemon, struct view_full *made)
{
    const Covey__Internal__V1__View *message = made->pub.message;
    const struct view *former = view_get();
    struct view_full *old = NULL;
    index_certificates(made, (const struct view_full *)former);
    const struct view *result = &made->pub;
    atomic_fetch_add(&made->references, 1);
    view_unref(former);
    pthread_mutex_lock(&views.lock);
    bool newer = view_supersedes(message, views.current->pub.message);
    if (newer) {
        old = views.current;
        views.current = made;
        made = NULL;
    }
    pthread_mutex_unlock(&views.lock);
    daemon_changed();
    if (old != NULL) {
        const struct view *view = view_get();
        follow_addresses(old->pub.message, view);
        view_unref(view);
    }
    view_unref(old != NULL ? &old->pub : NULL);
    view_unref(made != NULL ? &made->pub : NULL);
    for (size_t i = 0; i < on_change_count; i++) {
        on_change[i]();
    }
    if (newer) {
        identity_expect_cluster(message->cluster_certificate_fingerprint, (struct certificate_version){message->epoch, message->cluster_certificate_generation});
    }
    if (newer && daemon_clustered(daemon)) { /* a renamed member follows at once */
        const struct view *view = view_get();
        uint64_t id = daemon_id(daemon);
        const Covey__Internal__V1__ViewMember *self = view_member_by_id(view, id);
        if (self != NULL && self->state != 1) {
            state_set_identity(daemon, id, true, self->name);
        }
        view_unref(view);
    }
    return result;
}

void view_install(struct daemon *daemon, const Covey__Internal__V1__View *message)
{
    view_unref(install(daemon, view_make(message)));
}

void view_install_after(struct daemon *daemon, const struct view *base, const Covey__Internal__V1__View *message)
{
    if (message->n_principals <= message->n_members + message->n_certificates) { /* not worth keeping `base` in memory */
        view_install(daemon, message);
        return;
    }
    Covey__Internal__V1__View change = *message;
    struct arena arena;
    arena_init(&arena);
    view_roles_difference(base->message, message, &change, &arena);
    view_unref(install(daemon, view_make_changed(base, &change, merge_principals)));
    arena_clear(&arena);
}

bool view_follow(struct daemon *daemon, const struct view **last, const Covey__Internal__V1__View *message, bool *growth)
{
    /* A stream belongs to one term. */
    if (*last != NULL && (*last)->message->term != message->term) {
        return false;
    }
    *growth = *last != NULL && view_change_is_growth((*last)->message, message);
    struct view_full *made = NULL;
    if (message->base_revision == 0) {
        made = view_make(message);
    } else if (*last != NULL) {
        made = view_make_changed(*last, message, view_merge);
    }
    if (made == NULL) {
        return false;
    }
    view_unref(*last);
    *last = install(daemon, made);
    return true;
}

void view_forget(struct daemon *daemon)
{
    pthread_once(&once, views_init);
    Covey__Internal__V1__View empty = COVEY__INTERNAL__V1__VIEW__INIT;
    struct view_full *made = view_make(&empty);
    pthread_mutex_lock(&views.lock);
    struct view_full *old = views.current;
    views.current = made;
    pthread_mutex_unlock(&views.lock);
    daemon_changed();
    view_unref(&old->pub);
    identity_expect_nothing();
    view_persist(daemon);
}

/* ---- persistence ---- */

/* What is written of a view, in one transaction: the view itself, and the tables that people and recovery read. */
struct record {
    struct local_raft_node *nodes;
    struct local_certificate *certificates; /* of members */
    size_t node_count, certificate_count;
    bool certificates_changed;
    const Covey__Internal__V1__View *principals; /* a difference to views.stored, if there is one */
    const char *name, *text; /* of this member, NULL = as before; the view */
};

static int write_record(struct sql *sql, void *ud, struct error *err)
{
    const struct record *record = ud;
    int status = local_raft_nodes_put(sql, record->nodes, record->node_count, err);
    if (status == STATUS_OK && record->certificates_changed) {
        status = local_certificates_put(sql, record->certificates, record->certificate_count, err);
    }
    if (status == STATUS_OK) {
        status = view_roles_save(sql, record->principals, views.stored == NULL, err);
    }
    if (status == STATUS_OK && record->name != NULL) {
        status = local_state_put(sql, "name", record->name, err);
    }
    return status == STATUS_OK ? local_state_put(sql, "view", record->text, err) : status;
}

static void collect_nodes(struct daemon *daemon, const Covey__Internal__V1__View *message, const struct raft_node_server *servers, size_t server_count,
                          const struct local_raft_node *before, size_t before_count, struct record *record)
{
    record->nodes = xcalloc(message->n_members + before_count + 1, sizeof *record->nodes);
    for (size_t i = 0; i < message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = message->members[i];
        if (daemon_clustered(daemon) && member->raft_role >= 0) {
            record->nodes[record->node_count++] = (struct local_raft_node){member->id, member->address, (int)member->raft_role, member->name};
        }
    }
    for (size_t i = 0; i < before_count && daemon_clustered(daemon); i++) { /* Raft still has it though its row is gone: only here its address is known */
        bool in_raft = false, in_view = false;
        for (size_t j = 0; j < server_count; j++) {
            in_raft = in_raft || servers[j].id == before[i].id;
        }
        for (size_t j = 0; j < message->n_members; j++) {
            in_view = in_view || message->members[j]->id == before[i].id || strcmp(message->members[j]->address, before[i].address) == 0;
        }
        if (in_raft && !in_view) {
            record->nodes[record->node_count++] = before[i];
        }
    }
}

static void collect_certificates(const Covey__Internal__V1__View *message, struct record *record)
{
    record->certificates = xcalloc(message->n_certificates + 1, sizeof *record->certificates);
    for (size_t i = 0; i < message->n_certificates; i++) {
        const Covey__Internal__V1__ViewCertificate *certificate = message->certificates[i];
        if (certificate->type == 2) {
            struct local_certificate *out = &record->certificates[record->certificate_count++];
            snprintf(out->fingerprint, sizeof out->fingerprint, "%s", certificate->fingerprint);
            out->name = certificate->name;
            out->pem = certificate->certificate;
        }
    }
}

static void pack(struct buf *out, const ProtobufCMessage *message)
{
    size_t len = protobuf_c_message_get_packed_size(message);
    protobuf_c_message_pack(message, (uint8_t *)buf_grow(out, len));
}

/* Takes `now` when it differs from what was kept. */
static bool differs(struct buf *kept, struct buf *now)
{
    bool equal = kept->len == now->len && (now->len == 0 || memcmp(kept->data, now->data, now->len) == 0);
    if (!equal) {
        buf_free(kept);
        *kept = *now;
        *now = (struct buf){0};
    }
    buf_free(now);
    return !equal;
}

static void write_view(struct daemon *daemon, const struct view *view, const struct raft_node_server *servers, size_t server_count, const char *text,
                       const Covey__Internal__V1__View *principals)
{
    const Covey__Internal__V1__ViewMember *self = daemon_clustered(daemon) ? view_member_by_id(view, daemon_id(daemon)) : NULL;
    struct record record = {.text = text, .principals = principals, .name = self != NULL && self->state != 1 ? self->name : NULL}; /* renamed, perhaps while it was away */
    Covey__Internal__V1__View certificates = COVEY__INTERNAL__V1__VIEW__INIT;
    struct local_raft_node *before = NULL;
    size_t before_count = 0;
    struct buf packed = {0};
    struct error err = ERROR_INIT;
    certificates.certificates = view->message->certificates;
    certificates.n_certificates = view->message->n_certificates;
    pack(&packed, &certificates.base);
    record.certificates_changed = differs(&views.certificates, &packed);
    local_raft_nodes_get(daemon->local, &before, &before_count, ERROR_IGNORED);
    collect_nodes(daemon, view->message, servers, server_count, before, before_count, &record);
    collect_certificates(view->message, &record);
    const int status = local_db_transaction(daemon->local, write_record, &record, &err);
    view_unref(views.stored);
    views.stored = status == STATUS_OK ? view_ref(view) : NULL;
    if (status != STATUS_OK) {
        log_error("view.persist", "error=\"%s\"", err.text);
        buf_free(&views.persisted); /* the next view is written whole */
        buf_free(&views.certificates);
    }
    local_raft_nodes_free(before, before_count);
    free(record.nodes);
    free(record.certificates);
}

void view_persist(struct daemon *daemon)
{
    static pthread_mutex_t writing = PTHREAD_MUTEX_INITIALIZER;
    pthread_mutex_lock(&writing);
    const struct view *view = view_get();
    Covey__Internal__V1__View stable = *view->message;
    stable.revision = 0; /* not worth a disk write on their own */
    stable.leader_id = 0;
    stable.term = 0;
    stable.n_principals = 0; /* they have a table of their own */
    Covey__Internal__V1__View principals = *view->message;
    struct arena arena;
    arena_init(&arena);
    if (views.stored != NULL) {
        view_roles_difference(views.stored->message, view->message, &principals, &arena);
    }
    struct raft_node_server servers[STALE_SERVERS_MAX];
    struct buf packed = {0};
    pack(&packed, &stable.base);
    size_t view_len = packed.len, server_count = state_raft_servers(servers, STALE_SERVERS_MAX);
    buf_add(&packed, daemon_clustered(daemon) ? "1" : "0", 1); /* the table of nodes is empty before */
    for (size_t i = 0; i < server_count; i++) { /* and lists servers without a row, too */
        buf_add(&packed, &servers[i].id, sizeof servers[i].id);
    }
    if (differs(&views.persisted, &packed) || principals.n_principals > 0 || principals.n_removed_principals > 0) {
        char *text = base64_encode(views.persisted.data, view_len);
        write_view(daemon, view, servers, server_count, text, &principals);
        free(text);
    } else if (views.stored != NULL) { /* releases the older view */
        view_unref(views.stored);
        views.stored = view_ref(view);
    }
    arena_clear(&arena);
    view_unref(view);
    pthread_mutex_unlock(&writing);
}

struct loading {
    struct arena *arena;
    Covey__Internal__V1__View *view;
};

static int load_principals(struct sql *sql, void *ud, struct error *err)
{
    const struct loading *loading = ud;
    return view_roles_load(sql, loading->arena, loading->view, err);
}

void view_load(struct daemon *daemon)
{
    char *text = local_state_get(daemon->local, "view");
    size_t len = 0;
    uint8_t *bytes = text != NULL ? base64_decode(text, &len) : NULL;
    if (bytes != NULL) {
        struct arena arena;
        arena_init(&arena);
        struct error err = ERROR_INIT;
        ProtobufCMessage *message = codec_unpack_answer(&covey__internal__v1__view__descriptor, bytes, len, &arena, &err);
        struct loading loading = {&arena, (Covey__Internal__V1__View *)message};
        if (message != NULL && local_db_with(daemon->local, load_principals, &loading, &err) == STATUS_OK) {
            view_install(daemon, loading.view);
        } else {
            log_warn("view.load", "error=\"%s\"", err.text); /* the leader sends a fresh one */
        }
        arena_clear(&arena);
    }
    free(bytes);
    free(text);
}

void view_certificate_name(const char *fingerprint, char *out, size_t size)
{
    const struct view *view = view_get();
    struct trusted *entry = NULL;
    HASH_FIND_STR(((const struct view_full *)view)->by_fingerprint, fingerprint, entry);
    snprintf(out, size, "%s", entry != NULL ? entry->certificate->name : "");
    view_unref(view);
}

/* ---- authorisation of TLS callers ---- */

/* The certificate's entry, or NULL: nobody trusts it, or not any more. */
static const Covey__Internal__V1__ViewCertificate *trusted(const struct view *view, const char *fingerprint)
{
    struct trusted *entry = NULL;
    HASH_FIND_STR(((const struct view_full *)view)->by_fingerprint, fingerprint, entry);
    int64_t now = time_unix_ns() / 1000000000;
    /* A member's certificate is pinned and ends with its row; a client's counts from when somebody trusted it. So a wrong clock shuts nobody out whom the
     * dates in the certificate, made by another clock, would call too early. */
    int64_t until = entry != NULL ? valid_until(entry) : UNTIL_UNREADABLE;
    bool valid = until >= 0 && (entry->certificate->type == 2 || now <= until);
    return valid ? entry->certificate : NULL;
}

static void classify_as_client(struct caller *caller, const Covey__Internal__V1__ViewCertificate *cert)
{
    caller->class = CALLER_CLIENT;
    caller->restricted = cert->restricted;
    snprintf(caller->protocol, sizeof caller->protocol, "tls");
    if (cert->restricted) {
        caller->projects = arena_alloc(caller->arena, (cert->n_projects + 1) * sizeof *caller->projects);
        for (size_t i = 0; i < cert->n_projects; i++) {
            caller->projects[i] = arena_strdup(caller->arena, cert->projects[i]);
        }
    }
}

void view_classify_for_metrics(struct caller *caller)
{
    enum { METRICS = 3 };
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewCertificate *cert = trusted(view, caller->fingerprint);
    if (cert != NULL && cert->type == METRICS && authority_judge(the_daemon->dir, caller->fingerprint, caller->cert_pem) != AUTHORITY_REVOKED) {
        classify_as_client(caller, cert);
    }
    view_unref(view);
}

static void classify_certificate(const struct view *view, struct caller *caller)
{
    const Covey__Internal__V1__ViewCertificate *cert = trusted(view, caller->fingerprint);
    const bool member = cert != NULL && cert->type == 2;
    /* The revocation list can be checked only with the certificate itself, which an operation's requestor may lack. */
    const char *pem = caller->cert_pem == NULL && cert != NULL && !str_empty(cert->certificate) ? cert->certificate : caller->cert_pem;
    const enum authority_verdict verdict = member ? AUTHORITY_NONE : authority_judge(the_daemon->dir, caller->fingerprint, pem);
    caller->by_authority = cert == NULL && verdict == AUTHORITY_SIGNED && str_eq(view_config(view, "core.trust_ca_certificates"), "true");
    if (caller->by_authority) {
        caller->class = CALLER_CLIENT;
        snprintf(caller->protocol, sizeof caller->protocol, "tls");
    }
    if (cert != NULL && verdict != AUTHORITY_REVOKED) {
        if (cert->type == 2) {
            caller->class = CALLER_MEMBER;
            snprintf(caller->protocol, sizeof caller->protocol, "cluster");
        } else if (cert->type == 1) {
            classify_as_client(caller, cert);
        }
    }
}

/* An account of the configured provider is trusted, but has no project until its groups give it one. The expiry of
 * its token is not checked here, because a call that has begun may go on. */
static void classify_account(const struct view *view, struct caller *caller)
{
    if (str_eq(view_oidc_issuer(view), caller->account->issuer)) {
        caller->class = CALLER_CLIENT;
        caller->restricted = true;
        caller->projects = arena_alloc(caller->arena, sizeof *caller->projects);
    }
}

/* A login has the permissions that its owner has now, and none once the owner is no longer trusted. */
static void classify_login(const struct view *view, const Covey__Internal__V1__ViewLogin *login, struct caller *caller)
{
    struct caller owner = {.class = login->local ? CALLER_CLIENT : CALLER_NONE, .arena = caller->arena};
    owner.account = account_parse(login->account, caller->arena);
    if (owner.account != NULL) {
        classify_account(view, &owner);
    } else if (!login->local) {
        snprintf(owner.fingerprint, sizeof owner.fingerprint, "%s", login->owner);
        owner.cert_pem = str_empty(login->certificate) ? NULL : login->certificate;
        classify_certificate(view, &owner);
    }
    if (owner.class == CALLER_CLIENT) {
        caller->class = CALLER_CLIENT;
        caller->restricted = owner.restricted;
        caller->projects = owner.projects;
        caller->account = owner.account;
        snprintf(caller->protocol, sizeof caller->protocol, VIEW_LOGIN_PROTOCOL);
        snprintf(caller->username, sizeof caller->username, "%s", login->owner);
    }
}

void view_classify(void *ud, struct caller *caller)
{
    caller->class = CALLER_NONE;
    const bool bearer = caller->fingerprint[0] == '\0';
    if (bearer && caller->account == NULL) {
        return;
    }
    const struct view *view = view_get();
    const Covey__Internal__V1__ViewLogin *login = bearer ? NULL : view_login_find(view, caller->fingerprint);
    if (bearer) {
        classify_account(view, caller);
    } else if (login != NULL) {
        classify_login(view, login, caller);
    } else {
        classify_certificate(view, caller);
    }
    view_unref(view);
}
