/* This host's copy of the cluster's ACLs and forwards. It is kept in networks/rules.json, so that the rules apply from
 * the first packet after a restart. Any thread. */
#include "filter_rules.h"
#include "network_private.h"
#include "proto/rpc/codec.h"
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum { RULES_BYTES_MAX = 64 << 20 };

static char *rules_path(const struct host *host)
{
    return xasprintf("%s/networks/" RULES_FILE, host->state_dir);
}

/* The caller holds the lock, or no other thread runs yet. */
static void keep_rules(struct networks *all, const Covey__Internal__V1__NetworkRules *rules)
{
    struct arena *arena = xcalloc(1, sizeof *arena);
    arena_init(arena);
    const ProtobufCMessage *copy = codec_copy(&rules->base, arena);
    networks__forget_rules(all);
    all->rules_arena = arena;
    all->rules = (const Covey__Internal__V1__NetworkRules *)copy;
}

void networks__load_rules(struct host *host)
{
    char *path = rules_path(host);
    struct buf text = {0};
    struct error err = ERROR_INIT;
    struct arena arena;
    arena_init(&arena);
    if (access(path, F_OK) == 0 && file_read(path, RULES_BYTES_MAX, &text, &err) == STATUS_OK && text.data != NULL) {
        json_t *json = json_loadb(text.data, text.len, 0, NULL);
        ProtobufCMessage *rules = codec_from_json(&covey__internal__v1__network_rules__descriptor, json, &arena, &err);
        if (rules != NULL) {
            keep_rules(host->networks, (const Covey__Internal__V1__NetworkRules *)rules);
        }
        json_decref(json);
    }
    if (err.code != STATUS_OK) {
        log_warn("network.rules", "path=%s text=\"%s\"", path, err.text); /* The leader sends them again. */
    }
    buf_free(&text);
    arena_clear(&arena);
    free(path);
}

void networks__forget_rules(struct networks *all)
{
    if (all->rules_arena != NULL) {
        arena_clear(all->rules_arena);
    }
    free(all->rules_arena);
    all->rules_arena = NULL;
    all->rules = NULL;
}

/* The rules become input of nft, so they are validated again. */
static int check_rules(const Covey__Internal__V1__NetworkRules *rules, struct arena *arena, struct error *err)
{
    for (size_t i = 0; i < rules->n_acls; i++) {
        if (acl_name_check(rules->acls[i]->name, err) != STATUS_OK ||
            acl_check(rules->acls[i], arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < rules->n_forwards; i++) {
        if (rules->forwards[i]->forward == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "The request has an empty forward");
        }
        if (forward_check(rules->forwards[i]->forward, NULL, NULL, arena, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

int networks__set_rules(struct host *host, const Covey__Internal__V1__NetworkRules *given, struct error *err)
{
    *err = (struct error)ERROR_INIT;
    struct networks *all = host->networks;
    struct network *network = NULL, *next = NULL;
    struct arena arena;
    struct buf text = {0};
    arena_init(&arena);
    Covey__Internal__V1__NetworkRules *rules = (Covey__Internal__V1__NetworkRules *)codec_copy(&given->base, &arena);
    char *path = rules_path(host);
    int status = check_rules(rules, &arena, err);
    codec_to_json(&rules->base, &text);
    pthread_mutex_lock(&all->lock);
    const bool forwards = rules->n_forwards > 0 || (all->rules != NULL && all->rules->n_forwards > 0);
    if (status == STATUS_OK) {
        status = file_write_atomic(path, text.data, text.len, 0600, err);
    }
    if (status == STATUS_OK) {
        keep_rules(all, rules);
        HASH_ITER(hh, all->all, network, next)
        {
            struct error one = ERROR_INIT;
            if (network->driver->apply_firewall != NULL && network->up &&
                network->driver->apply_firewall(network, &one) != STATUS_OK) {
                *err = one; /* Continue with the other networks. */
            }
        }
    }
    void (*forwards_changed)(struct host * host) = forwards ? all->forwards_changed : NULL;
    pthread_mutex_unlock(&all->lock);
    if (forwards_changed != NULL) {
        forwards_changed(host);
    }
    buf_free(&text);
    arena_clear(&arena);
    free(path);
    return (int)err->code;
}

void networks__watch_forwards(struct host *host, void (*changed)(struct host *host))
{
    pthread_mutex_lock(&host->networks->lock);
    host->networks->forwards_changed = changed;
    pthread_mutex_unlock(&host->networks->lock);
}

bool networks__has_forwards(struct host *host, const char *network)
{
    bool found = false;
    pthread_mutex_lock(&host->networks->lock);
    const Covey__Internal__V1__NetworkRules *rules = host->networks->rules;
    for (size_t i = 0; rules != NULL && i < rules->n_forwards && !found; i++) {
        found = str_eq(rules->forwards[i]->network, network);
    }
    pthread_mutex_unlock(&host->networks->lock);
    return found;
}
