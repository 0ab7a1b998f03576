/* See rule_store.h. The file's first line is a NetworkRules message in JSON, and each further line a change. It is
 * rewritten as one line when the changes outweigh the first, and at a clean stop. */
#include "rule_store.h"

#include "proto/rpc/codec.h"
#include "server/model/networks/balancer_rules.h"

#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { FILE_BYTES_MAX = 129 << 20, APPENDED_BYTES_MIN = 64 << 10 }; /* twice the largest message, and this minimum */

typedef Covey__Internal__V1__NetworkRules Rules;
typedef Covey__Internal__V1__NetworkRulesChange Change;

struct network_forwards {
    char *network;
    struct stored_rule *rules; /* never empty between updates */
    UT_hash_handle hh;
};

struct rule_store {
    char *path;
    struct stored_rule *acls;
    struct network_forwards *forwards;
    uint64_t update;
    struct buf unsaved;             /* lines that the file lacks */
    bool needs_rewrite;             /* appending them would not make the file right */
    size_t first_bytes, more_bytes; /* of the file's first line, and of the others */
};

/* ---- memory ---- */

static struct stored_rule *find_rule(const struct stored_rule *rules, const char *key)
{
    struct stored_rule *rule = NULL;
    HASH_FIND_STR(rules, key, rule);
    return rule;
}

static struct network_forwards *find_network(const struct rule_store *store, const char *name)
{
    struct network_forwards *network = NULL;
    HASH_FIND_STR(store->forwards, name, network);
    return network;
}

/* Returns whether they differed. Either may be NULL. */
static bool replace_message(ProtobufCMessage **stored, const ProtobufCMessage *message)
{
    if (*stored == NULL || message == NULL ? *stored == message : codec_equal(*stored, message)) {
        return false;
    }
    protobuf_c_message_free_unpacked(*stored, NULL);
    *stored = NULL;
    if (message == NULL) {
        return true;
    }
    uint8_t *packed = xmalloc(protobuf_c_message_get_packed_size(message) + 1);
    const size_t size = protobuf_c_message_pack(message, packed);
    *stored = protobuf_c_message_unpack(message->descriptor, NULL, size, packed);
    if (*stored == NULL) {
        core_oom();
    }
    free(packed);
    return true;
}

/* Returns whether the rule is new or different. */
static bool put_rule(const struct rule_store *store, struct stored_rule **rules, const char *key,
                     const ProtobufCMessage *message, const ProtobufCMessage *balancer)
{
    struct stored_rule *rule = find_rule(*rules, key);
    if (rule == NULL) {
        rule = xcalloc(1, sizeof *rule);
        rule->key = xstrdup(key);
        HASH_ADD_KEYPTR(hh, *rules, rule->key, strlen(rule->key), rule);
    }
    rule->update = store->update;
    const bool changed = replace_message(&rule->message, message);
    return replace_message(&rule->balancer, balancer) || changed;
}

/* Takes NULL. */
static bool passes_udp(const Covey__V1__NetworkForward *forward)
{
    for (size_t i = 0; forward != NULL && i < forward->n_ports; i++) {
        if (str_eq(forward->ports[i]->protocol, "udp")) {
            return true;
        }
    }
    return forward != NULL && forward_default_target(forward) != NULL;
}

/* Deletes the rule with this key, or with NULL all rules, unless the current update has contained them. `udp` is that
 * of struct rule_changes for forwards, and NULL for ACLs. */
static void delete_outdated(const struct rule_store *store, struct stored_rule **rules, const char *key,
                            json_t *changed, json_t *udp)
{
    struct stored_rule *next = key != NULL ? find_rule(*rules, key) : *rules;
    while (next != NULL && *rules != NULL) {
        struct stored_rule *rule = next;
        next = key != NULL ? NULL : rule->hh.next;
        if (rule->update != store->update) {
            json_object_set_new(changed, rule->key, json_true());
            if (udp != NULL && json_object_get(udp, rule->key) == NULL &&
                passes_udp((const Covey__V1__NetworkForward *)rule->message)) {
                json_object_set_new(udp, rule->key, json_null());
            }
            HASH_DEL(*rules, rule);
            protobuf_c_message_free_unpacked(rule->message, NULL);
            protobuf_c_message_free_unpacked(rule->balancer, NULL);
            free(rule->key);
            free(rule);
        }
    }
}

/* Takes `listen`, an object whose keys are listen addresses. */
static void note_forwards(struct rule_changes *changes, const char *network, json_t *listen)
{
    json_t *noted = json_object_get(changes->forwards, network);
    if (noted != NULL) {
        json_object_update(noted, listen);
    } else if (json_object_size(listen) > 0) {
        json_object_set(changes->forwards, network, listen);
    }
    json_decref(listen);
}

static void put_forward(struct rule_store *store, const Covey__Internal__V1__ForwardSpec *spec,
                        struct rule_changes *changes)
{
    struct network_forwards *network = find_network(store, spec->network);
    if (network == NULL) {
        network = xcalloc(1, sizeof *network);
        network->network = xstrdup(spec->network);
        HASH_ADD_KEYPTR(hh, store->forwards, network->network, strlen(network->network), network);
        changes->first_or_last_forward = true;
    }
    const char *listen = spec->forward->listen_address;
    const bool udp = passes_udp(spec->forward) || passes_udp(rule_store_forward(store, spec->network, listen));
    if (!put_rule(store, &network->rules, listen, &spec->forward->base, (const ProtobufCMessage *)spec->balancer)) {
        return;
    }
    note_forwards(changes, spec->network, json_pack("{s:b}", listen, true));
    if (udp) {
        json_object_set_new(changes->udp, listen, json_string(spec->network));
    }
}

static void delete_outdated_forwards(struct rule_store *store, struct network_forwards *network, const char *listen,
                                     struct rule_changes *changes)
{
    if (network == NULL) {
        return;
    }
    json_t *deleted = json_object();
    delete_outdated(store, &network->rules, listen, deleted, changes->udp);
    note_forwards(changes, network->network, deleted);
    if (network->rules == NULL) {
        changes->first_or_last_forward = true;
        HASH_DEL(store->forwards, network);
        free(network->network);
        free(network);
    }
}

static void apply(struct rule_store *store, const Change *change, bool complete, struct rule_changes *out)
{
    const Rules *rules = change->rules;
    *out = (struct rule_changes){.acls = json_object(), .forwards = json_object(), .udp = json_object()};
    store->update++;
    for (size_t i = 0; rules != NULL && i < rules->n_acls; i++) {
        if (put_rule(store, &store->acls, rules->acls[i]->name, &rules->acls[i]->base, NULL)) {
            json_object_set_new(out->acls, rules->acls[i]->name, json_true());
        }
    }
    for (size_t i = 0; rules != NULL && i < rules->n_forwards; i++) {
        put_forward(store, rules->forwards[i], out);
    }
    for (size_t i = 0; i < change->n_acls; i++) {
        delete_outdated(store, &store->acls, change->acls[i], out->acls, NULL);
    }
    for (size_t i = 0; i < change->n_forwards; i++) {
        const char *listen = change->forwards[i]->listen_address;
        delete_outdated_forwards(store, find_network(store, change->forwards[i]->network),
                                 *listen != '\0' ? listen : NULL, out);
    }
    if (complete) {
        delete_outdated(store, &store->acls, NULL, out->acls, NULL);
        for (struct network_forwards *network = store->forwards, *next = NULL; network != NULL; network = next) {
            next = network->hh.next;
            delete_outdated_forwards(store, network, NULL, out);
        }
    }
}

static int check_forward(const Covey__Internal__V1__ForwardSpec *spec, struct arena *arena, struct error *err)
{
    if (spec->forward == NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The request has an empty forward");
    }
    if (forward_check(spec->forward, NULL, NULL, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (spec->balancer == NULL) {
        return STATUS_OK;
    }
    spec->balancer->listen_address = spec->forward->listen_address;
    return balancer_check(spec->balancer, NULL, NULL, arena, err);
}

/* The rules become input of nft, so they are validated again. */
static int check_rules(const Rules *rules, struct arena *arena, struct error *err)
{
    for (size_t i = 0; rules != NULL && i < rules->n_acls; i++) {
        if (acl_name_check(rules->acls[i]->name, err) != STATUS_OK ||
            acl_check(rules->acls[i], arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; rules != NULL && i < rules->n_forwards; i++) {
        if (check_forward(rules->forwards[i], arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int rule_store_update(struct rule_store *store, const Change *change, bool complete, struct rule_changes *out,
                      struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    const Change *copy = (const Change *)codec_copy(&change->base, &arena); /* the checks normalize it */
    const int status = check_rules(copy->rules, &arena, err);
    if (status == STATUS_OK) {
        apply(store, copy, complete, out);
        store->needs_rewrite = store->needs_rewrite || store->first_bytes == 0; /* There is no file yet. */
    }
    if (json_object_size(out->acls) + json_object_size(out->forwards) > 0) {
        store->needs_rewrite = store->needs_rewrite || complete;
        if (!store->needs_rewrite) {
            buf_puts(&store->unsaved, "\n");
            codec_to_json(&copy->base, &store->unsaved);
        }
    }
    arena_clear(&arena);
    return status;
}

void rule_changes_free(struct rule_changes *changes)
{
    json_decref(changes->acls);
    json_decref(changes->forwards);
    json_decref(changes->udp);
    *changes = (struct rule_changes){0};
}

const Covey__V1__NetworkAcl *rule_store_acl(const struct rule_store *store, const char *name)
{
    const struct stored_rule *rule = find_rule(store->acls, name);
    return rule != NULL ? (const Covey__V1__NetworkAcl *)rule->message : NULL;
}

const struct stored_rule *rule_store_forwards(const struct rule_store *store, const char *network)
{
    const struct network_forwards *found = find_network(store, network);
    return found != NULL ? found->rules : NULL;
}

const Covey__V1__NetworkForward *rule_store_forward(const struct rule_store *store, const char *network,
                                                    const char *listen)
{
    const struct stored_rule *rule = find_rule(rule_store_forwards(store, network), listen);
    return rule != NULL ? (const Covey__V1__NetworkForward *)rule->message : NULL;
}

const Covey__V1__NetworkLoadBalancer *rule_store_balancer(const struct rule_store *store, const char *network,
                                                          const char *listen)
{
    const struct stored_rule *rule = find_rule(rule_store_forwards(store, network), listen);
    return rule != NULL ? (const Covey__V1__NetworkLoadBalancer *)rule->balancer : NULL;
}

json_t *rule_store_list_balancers(const struct rule_store *store)
{
    struct rule_changes list = {.forwards = json_object()};
    for (const struct network_forwards *network = store->forwards; network != NULL; network = network->hh.next) {
        for (const struct stored_rule *rule = network->rules; rule != NULL; rule = rule->hh.next) {
            if (rule->balancer != NULL) {
                note_forwards(&list, network->network, json_pack("{s:b}", rule->key, true));
            }
        }
    }
    return list.forwards;
}

/* ---- the file ---- */

static void format_all(const struct rule_store *store, struct buf *out)
{
    Rules rules = COVEY__INTERNAL__V1__NETWORK_RULES__INIT;
    struct arena arena;
    arena_init(&arena);
    for (const struct stored_rule *rule = store->acls; rule != NULL; rule = rule->hh.next) {
        rules.acls = arena_grow(&arena, rules.acls, rules.n_acls, sizeof(void *));
        rules.acls[rules.n_acls++] = (Covey__V1__NetworkAcl *)rule->message;
    }
    for (const struct network_forwards *network = store->forwards; network != NULL; network = network->hh.next) {
        for (const struct stored_rule *rule = network->rules; rule != NULL; rule = rule->hh.next) {
            Covey__Internal__V1__ForwardSpec *spec = arena_alloc(&arena, sizeof *spec);
            covey__internal__v1__forward_spec__init(spec);
            spec->network = network->network;
            spec->forward = (Covey__V1__NetworkForward *)rule->message;
            spec->balancer = (Covey__V1__NetworkLoadBalancer *)rule->balancer;
            rules.forwards = arena_grow(&arena, rules.forwards, rules.n_forwards, sizeof(void *));
            rules.forwards[rules.n_forwards++] = spec;
        }
    }
    codec_to_json(&rules.base, out);
    arena_clear(&arena);
}

static bool append(const struct rule_store *store)
{
    const int fd = open(store->path, O_WRONLY | O_APPEND | O_CLOEXEC);
    const bool done = fd >= 0 && write(fd, store->unsaved.data, store->unsaved.len) == (ssize_t)store->unsaved.len &&
                      fdatasync(fd) == 0;
    if (fd >= 0) {
        close(fd);
    }
    return done;
}

int rule_store_save(struct rule_store *store, struct error *err)
{
    store->more_bytes += store->unsaved.len;
    if (store->unsaved.len > 0 && !store->needs_rewrite) {
        store->needs_rewrite = store->more_bytes > store->first_bytes + APPENDED_BYTES_MIN || !append(store);
    }
    buf_free(&store->unsaved);
    if (!store->needs_rewrite) {
        return STATUS_OK;
    }
    struct buf text = {0};
    format_all(store, &text);
    const int status = file_write_atomic(store->path, text.data, text.len, 0600, err);
    if (status == STATUS_OK) {
        store->needs_rewrite = false;
        store->first_bytes = text.len;
        store->more_bytes = 0;
    }
    buf_free(&text);
    return status;
}

static int load_line(struct rule_store *store, const char *line, size_t length, bool first, struct error *err)
{
    struct arena arena;
    arena_init(&arena);
    json_t *json = json_loadb(line, length, 0, NULL);
    const ProtobufCMessageDescriptor *type = first ? &covey__internal__v1__network_rules__descriptor
                                                   : &covey__internal__v1__network_rules_change__descriptor;
    ProtobufCMessage *message = json != NULL ? codec_from_json(type, json, &arena, err) : NULL;
    Change all = COVEY__INTERNAL__V1__NETWORK_RULES_CHANGE__INIT;
    all.rules = first ? (Rules *)message : NULL;
    const Change *change = first ? &all : (const Change *)message;
    const int status = json == NULL      ? error_set(err, STATUS_DATA_LOSS, "A line is not valid JSON")
                       : message == NULL ? (int)err->code
                                         : check_rules(change->rules, &arena, err);
    if (status == STATUS_OK) {
        struct rule_changes changes;
        apply(store, change, first, &changes);
        rule_changes_free(&changes);
    }
    json_decref(json);
    arena_clear(&arena);
    return status;
}

struct rule_store *rule_store_open(const char *path)
{
    struct rule_store *store = xcalloc(1, sizeof *store);
    struct buf text = {0};
    struct error err = ERROR_INIT;
    store->path = xstrdup(path);
    int status = file_read(path, FILE_BYTES_MAX, &text, &err);
    for (size_t at = 0; status == STATUS_OK && (at == 0 || at < text.len);) {
        const char *line = text.len > 0 ? text.data + at : "";
        const size_t length = strcspn(line, "\n");
        status = load_line(store, line, length, at == 0, &err);
        store->first_bytes = at == 0 ? length : store->first_bytes;
        at += length + 1;
    }
    if (status != STATUS_OK && status != STATUS_NOT_FOUND) {
        log_warn("network.rules", "path=%s text=\"%s\"", path, err.text);
        store->needs_rewrite = true; /* A crash may have torn the last line. */
    }
    store->more_bytes = text.len - store->first_bytes;
    buf_free(&text);
    return store;
}

void rule_store_close(struct rule_store *store)
{
    static const Change nothing = COVEY__INTERNAL__V1__NETWORK_RULES_CHANGE__INIT;
    struct rule_changes changes;
    if (store == NULL) {
        return;
    }
    store->needs_rewrite = store->needs_rewrite || store->more_bytes > 0;
    rule_store_save(store, ERROR_IGNORED); /* After a failure, the file has the same rules or the leader sends them. */
    apply(store, &nothing, true, &changes);
    rule_changes_free(&changes);
    free(store->path);
    free(store);
}
