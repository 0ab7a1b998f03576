/* See nftables.h. */
#include "nftables.h"

#include "link.h"
#include "netlink.h"
#include "tools.h"

#include <arpa/inet.h>
#include <endian.h>
#include <errno.h>
#include <fcntl.h>
#include <jansson.h>
#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <pthread.h>
#include <sched.h>
#include <stdcountof.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define ANONYMOUS_SET_NAME "__set%d" /* the kernel inserts a free number */
#define BIT(type) (UINT32_C(1) << (type))

enum {
    ELEMENT_LIST_BYTES = 32 << 10, /* a list of elements is split here, well below the limit of an attribute */
    CHECKED_BYTES_MAX = 60 << 10,  /* of a message, up to its last name or copied attribute */
    MESSAGE_BYTES_MAX = 64 << 10,  /* leaves space for the attributes of fixed size */
};

static struct {
    pthread_mutex_t lock; /* protects the rest, and is held during each operation */
    int host;             /* netlink sockets and the empty namespace; -1 until they are needed */
    int scratch, scratch_namespace;
    uint32_t generation; /* of the host's rules, when they were last seen */
    uint64_t outside_changes;
} nft = {.lock = PTHREAD_MUTEX_INITIALIZER, .host = -1, .scratch = -1, .scratch_namespace = -1};

/* ---- messages ---- */

struct batch {
    struct buf messages;
    uint8_t family;
    char table[NFT_TABLE_MAXNAMELEN];
    json_t *set_ids; /* of the anonymous sets, by their names in the empty namespace */
};

static struct batch batch_for(struct nft_table table)
{
    static const struct {
        const char *name;
        uint8_t number;
    } families[] = {{"bridge", NFPROTO_BRIDGE},
                    {"netdev", NFPROTO_NETDEV},
                    {"arp", NFPROTO_ARP},
                    {"ip", NFPROTO_IPV4},
                    {"ip6", NFPROTO_IPV6}};
    struct batch batch = {.family = NFPROTO_INET};
    for (size_t i = 0; i < countof(families); i++) {
        batch.family = str_eq(table.family, families[i].name) ? families[i].number : batch.family;
    }
    snprintf(batch.table, sizeof batch.table, "covey_%s", table.name);
    return batch;
}

/* Reserves space in the batch, which must not grow until end_message(). */
static struct nlmsghdr *begin_message(struct buf *out, int type, int flags, struct nfgenmsg header)
{
    return netlink__begin(buf_grow(out, MESSAGE_BYTES_MAX), type, flags, &header, sizeof header);
}

static void end_message(struct buf *out, const struct nlmsghdr *message)
{
    out->len -= MESSAGE_BYTES_MAX - message->nlmsg_len;
}

static void put_name(struct nlmsghdr *message, int type, const char *name)
{
    const bool fits = mnl_attr_put_strz_check(message, CHECKED_BYTES_MAX, (uint16_t)type, name);
    covey_assert(fits);
}

/* The first attribute of every kind of object is its table. */
static struct nlmsghdr *begin_object(const struct batch *batch, struct buf *out, int type, int flags)
{
    struct nlmsghdr *message =
        begin_message(out, NFNL_SUBSYS_NFTABLES << 8 | type, flags, (struct nfgenmsg){.nfgen_family = batch->family});
    put_name(message, NFTA_TABLE_NAME, batch->table);
    return message;
}

/* Adds a message that only names its object. `name` is NULL for the table itself. */
static void add_command(struct batch *batch, int type, int attribute, const char *name)
{
    struct nlmsghdr *message = begin_object(batch, &batch->messages, type, 0);
    if (name != NULL) {
        put_name(message, attribute, name);
    }
    end_message(&batch->messages, message);
}

static void add_boundary(struct batch *batch, int type)
{
    const struct nfgenmsg header = {.res_id = htons(NFNL_SUBSYS_NFTABLES)};
    end_message(&batch->messages, begin_message(&batch->messages, type, 0, header));
}

/* Frees the messages. */
static int send_batch(int fd, struct batch *batch, struct error *err)
{
    add_boundary(batch, NFNL_MSG_BATCH_END);
    const int status = netlink__send(fd, batch->messages.data, batch->messages.len, err);
    buf_free(&batch->messages);
    return status;
}

/* Lists the table's objects of one type. `name`, which may be NULL, selects those of one chain or set. */
static int dump(int fd, const struct batch *batch, int type, const char *name, struct buf *answers, struct error *err)
{
    static_assert((int)NFTA_RULE_CHAIN == (int)NFTA_SET_ELEM_LIST_SET, "one attribute selects both");
    struct buf space = {0};
    struct nlmsghdr *request = begin_object(batch, &space, type, NLM_F_DUMP);
    if (name != NULL) {
        put_name(request, NFTA_RULE_CHAIN, name);
    }
    const int status = netlink__query(fd, request, answers, err);
    buf_free(&space);
    return status;
}

static struct netlink_attributes attributes_of(const struct nlmsghdr *message)
{
    return netlink__attributes(message, sizeof(struct nfgenmsg));
}

/* `types` has a bit for each attribute to copy. The others, such as handles, describe only the original. */
static void copy_attributes(struct nlmsghdr *out, struct netlink_attributes list, uint32_t types)
{
    for (const struct nlattr *one; (one = netlink__next(&list)) != NULL;) {
        if (mnl_attr_get_type(one) < 32 && (types & BIT(mnl_attr_get_type(one))) != 0) {
            netlink__put_copy(out, CHECKED_BYTES_MAX, one);
        }
    }
}

/* ---- copying from the empty namespace ---- */

static int copy_chain(struct batch *batch, struct netlink_attributes chain, struct error *err)
{
    struct nlmsghdr *out = begin_object(batch, &batch->messages, NFT_MSG_NEWCHAIN, NLM_F_CREATE);
    copy_attributes(out, chain,
                    BIT(NFTA_CHAIN_NAME) | BIT(NFTA_CHAIN_HOOK) | BIT(NFTA_CHAIN_POLICY) | BIT(NFTA_CHAIN_TYPE));
    end_message(&batch->messages, out);
    add_command(batch, NFT_MSG_DELRULE, NFTA_RULE_CHAIN, netlink__text(chain, NFTA_CHAIN_NAME));
    return STATUS_OK;
}

/* An anonymous set gets another name on the host, so the transaction refers to it by an ID. */
static void put_set_reference(const struct batch *batch, struct nlmsghdr *out, const char *name, int name_type,
                              int id_type)
{
    const json_t *id = json_object_get(batch->set_ids, name);
    put_name(out, name_type, id != NULL ? ANONYMOUS_SET_NAME : name);
    mnl_attr_put_u32(out, (uint16_t)id_type, htonl((uint32_t)json_integer_value(id)));
}

static bool ends_interval(const struct nlattr *element)
{
    return (ntohl(netlink__u32(netlink__nested(element), NFTA_SET_ELEM_FLAGS)) & NFT_SET_ELEM_INTERVAL_END) != 0;
}

/* The kernel lists intervals in any order, but checks new ones for overlaps as if they ascended. */
static int compare_elements(const void *first, const void *second)
{
    const struct nlattr *a = *(const struct nlattr *const *)first;
    const struct nlattr *b = *(const struct nlattr *const *)second;
    const struct nlattr *key_a = netlink__find(netlink__nested(a), NFTA_SET_ELEM_KEY);
    const struct nlattr *key_b = netlink__find(netlink__nested(b), NFTA_SET_ELEM_KEY);
    covey_assert(key_a != NULL && key_b != NULL && key_a->nla_len == key_b->nla_len);
    const int order = memcmp(mnl_attr_get_payload(key_a), mnl_attr_get_payload(key_b), mnl_attr_get_payload_len(key_a));
    return order != 0 ? order : (int)ends_interval(b) - (int)ends_interval(a);
}

static void add_elements(struct batch *batch, const char *set, bool intervals, const struct nlattr **elements,
                         size_t count)
{
    if (intervals && count > 0) {
        qsort((void *)elements, count, sizeof(void *), compare_elements);
    }
    for (size_t i = 0; i < count;) {
        struct nlmsghdr *out = begin_object(batch, &batch->messages, NFT_MSG_NEWSETELEM, NLM_F_CREATE);
        put_set_reference(batch, out, set, NFTA_SET_ELEM_LIST_SET, NFTA_SET_ELEM_LIST_SET_ID);
        struct nlattr *list = mnl_attr_nest_start(out, NFTA_SET_ELEM_LIST_ELEMENTS);
        while (i < count && (out->nlmsg_len < ELEMENT_LIST_BYTES || ends_interval(elements[i]))) {
            netlink__put_copy(out, CHECKED_BYTES_MAX, elements[i++]);
        }
        mnl_attr_nest_end(out, list);
        end_message(&batch->messages, out);
    }
}

static int copy_elements(struct batch *batch, const char *set, bool intervals, struct error *err)
{
    struct buf answers = {0};
    struct buf elements = {0}; /* pointers into the answers */
    const int status = dump(nft.scratch, batch, NFT_MSG_GETSETELEM, set, &answers, err);
    for (const struct nlmsghdr *one = NULL; (one = netlink__next_message(&answers, one)) != NULL;) {
        struct netlink_attributes list =
            netlink__nested(netlink__find(attributes_of(one), NFTA_SET_ELEM_LIST_ELEMENTS));
        for (const struct nlattr *element; (element = netlink__next(&list)) != NULL;) {
            buf_add(&elements, (const void *)&element, sizeof(void *));
        }
    }
    add_elements(batch, set, intervals, (const struct nlattr **)elements.data, elements.len / sizeof(void *));
    buf_free(&elements);
    buf_free(&answers);
    return status;
}

static int copy_set(struct batch *batch, struct netlink_attributes set, struct error *err)
{
    const char *name = netlink__text(set, NFTA_SET_NAME);
    const uint32_t flags = ntohl(netlink__u32(set, NFTA_SET_FLAGS));
    if ((flags & NFT_SET_ANONYMOUS) != 0) {
        json_object_set_new(batch->set_ids, name, json_integer((json_int_t)json_object_size(batch->set_ids) + 1));
    }
    struct nlmsghdr *out = begin_object(batch, &batch->messages, NFT_MSG_NEWSET, NLM_F_CREATE);
    put_set_reference(batch, out, name, NFTA_SET_NAME, NFTA_SET_ID);
    copy_attributes(out, set,
                    BIT(NFTA_SET_FLAGS) | BIT(NFTA_SET_KEY_TYPE) | BIT(NFTA_SET_KEY_LEN) | BIT(NFTA_SET_DATA_TYPE) |
                        BIT(NFTA_SET_DATA_LEN) | BIT(NFTA_SET_POLICY) | BIT(NFTA_SET_DESC) | BIT(NFTA_SET_USERDATA));
    end_message(&batch->messages, out);
    return copy_elements(batch, name, (flags & NFT_SET_INTERVAL) != 0, err);
}

static void copy_expression(const struct batch *batch, struct nlmsghdr *out, const struct nlattr *expression)
{
    if (!str_eq(netlink__text(netlink__nested(expression), NFTA_EXPR_NAME), "lookup")) {
        netlink__put_copy(out, CHECKED_BYTES_MAX, expression);
        return;
    }
    const struct netlink_attributes lookup =
        netlink__nested(netlink__find(netlink__nested(expression), NFTA_EXPR_DATA));
    struct nlattr *element = mnl_attr_nest_start(out, NFTA_LIST_ELEM);
    put_name(out, NFTA_EXPR_NAME, "lookup");
    struct nlattr *data = mnl_attr_nest_start(out, NFTA_EXPR_DATA);
    put_set_reference(batch, out, netlink__text(lookup, NFTA_LOOKUP_SET), NFTA_LOOKUP_SET, NFTA_LOOKUP_SET_ID);
    copy_attributes(out, lookup, ~(BIT(NFTA_LOOKUP_SET) | BIT(NFTA_LOOKUP_SET_ID)));
    mnl_attr_nest_end(out, data);
    mnl_attr_nest_end(out, element);
}

static int copy_rule(struct batch *batch, struct netlink_attributes rule, struct error *err)
{
    struct netlink_attributes expressions = netlink__nested(netlink__find(rule, NFTA_RULE_EXPRESSIONS));
    struct nlmsghdr *out = begin_object(batch, &batch->messages, NFT_MSG_NEWRULE, NLM_F_CREATE | NLM_F_APPEND);
    copy_attributes(out, rule, BIT(NFTA_RULE_CHAIN) | BIT(NFTA_RULE_USERDATA));
    struct nlattr *list = mnl_attr_nest_start(out, NFTA_RULE_EXPRESSIONS);
    for (const struct nlattr *one; (one = netlink__next(&expressions)) != NULL;) {
        copy_expression(batch, out, one);
    }
    mnl_attr_nest_end(out, list);
    end_message(&batch->messages, out);
    return STATUS_OK;
}

static int copy_objects(struct batch *batch, struct error *err)
{
    static const struct {
        int type;
        int (*copy)(struct batch *batch, struct netlink_attributes object, struct error *err);
    } kinds[] = {{NFT_MSG_GETCHAIN, copy_chain}, {NFT_MSG_GETSET, copy_set}, {NFT_MSG_GETRULE, copy_rule}};
    int status = STATUS_OK;
    batch->set_ids = json_object();
    for (size_t i = 0; i < countof(kinds) && status == STATUS_OK; i++) {
        struct buf answers = {0};
        status = dump(nft.scratch, batch, kinds[i].type, NULL, &answers, err);
        for (const struct nlmsghdr *one = NULL;
             status == STATUS_OK && (one = netlink__next_message(&answers, one)) != NULL;) {
            status = kinds[i].copy(batch, attributes_of(one), err);
        }
        buf_free(&answers);
    }
    json_decref(batch->set_ids);
    batch->set_ids = NULL;
    return status;
}

/* ---- the empty namespace ---- */

static void close_scratch(void)
{
    int *const fds[] = {&nft.scratch, &nft.scratch_namespace};
    for (size_t i = 0; i < countof(fds); i++) {
        if (*fds[i] >= 0) {
            close(*fds[i]);
        }
        *fds[i] = -1;
    }
}

/* Runs on a thread of its own, which ends instead of returning to the host's namespace. */
static void *create_scratch(void *err)
{
    if (unshare(CLONE_NEWNET) != 0 ||
        (nft.scratch_namespace = open("/proc/thread-self/ns/net", O_RDONLY | O_CLOEXEC)) < 0) {
        error_errno(err, errno, "Failed to create a network namespace");
    } else {
        netlink__open(NETLINK_NETFILTER, 0, &nft.scratch, err);
    }
    return NULL;
}

static int open_scratch(struct error *err)
{
    pthread_t thread;
    if (nft.scratch >= 0) {
        return STATUS_OK;
    }
    if (pthread_create(&thread, NULL, create_scratch, err) != 0) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "Failed to start a thread");
    }
    pthread_join(thread, NULL);
    return nft.scratch >= 0 ? STATUS_OK : (int)err->code;
}

static int load_scratch(struct nft_table table, const char *body, struct error *err)
{
    char option[64];
    snprintf(option, sizeof option, "--net=/proc/%d/fd/%d", (int)getpid(), nft.scratch_namespace);
    char *script = xasprintf("table %s covey_%s {\n%s}\n", table.family, table.name, body);
    const int status = tool__run((const char *const[]){"nsenter", option, "nft", "-f", "-", NULL}, script, NULL, err);
    free(script);
    return status;
}

/* Appends the messages that create the body's objects, and leaves the namespace empty. */
static int translate(struct batch *batch, struct nft_table table, const char *body, struct error *err)
{
    if (str_empty(body)) {
        return STATUS_OK;
    }
    if (open_scratch(err) != STATUS_OK || load_scratch(table, body, err) != STATUS_OK ||
        copy_objects(batch, err) != STATUS_OK) {
        close_scratch();
        return (int)err->code;
    }
    struct batch cleanup = batch_for(table);
    add_boundary(&cleanup, NFNL_MSG_BATCH_BEGIN);
    add_command(&cleanup, NFT_MSG_DELTABLE, 0, NULL);
    if (send_batch(nft.scratch, &cleanup, ERROR_IGNORED) != STATUS_OK) {
        close_scratch(); /* The next operation gets a new namespace. */
    }
    return STATUS_OK;
}

/* ---- the host ---- */

static int open_host(struct error *err)
{
    return nft.host >= 0 ? STATUS_OK : netlink__open(NETLINK_NETFILTER, 0, &nft.host, err);
}

/* Each transaction raises the generation by one. `own` transactions since the last call are expected. */
static void observe_generation(uint32_t own)
{
    struct netlink_space space = {0};
    struct buf answers = {0};
    const struct nfgenmsg header = {0};
    const struct nlmsghdr *request =
        netlink__begin(&space, NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETGEN, 0, &header, sizeof header);
    const bool known = open_host(ERROR_IGNORED) == STATUS_OK &&
                       netlink__query(nft.host, request, &answers, ERROR_IGNORED) == STATUS_OK && answers.len > 0;
    const uint32_t generation =
        known ? ntohl(netlink__u32(attributes_of(netlink__next_message(&answers, NULL)), NFTA_GEN_ID)) : 0;
    if (!known || generation != nft.generation + own) {
        nft.outside_changes++;
    }
    nft.generation = generation;
    buf_free(&answers);
}

static void add_element_removal(struct batch *batch, const struct nft_branch *branch)
{
    struct nlmsghdr *out = begin_object(batch, &batch->messages, NFT_MSG_DELSETELEM, 0);
    put_name(out, NFTA_SET_ELEM_LIST_SET, branch->map);
    struct nlattr *list = mnl_attr_nest_start(out, NFTA_SET_ELEM_LIST_ELEMENTS);
    struct nlattr *element = mnl_attr_nest_start(out, NFTA_LIST_ELEM);
    struct nlattr *key = mnl_attr_nest_start(out, NFTA_SET_ELEM_KEY);
    mnl_attr_put(out, NFTA_DATA_VALUE, branch->key_bytes, branch->key);
    mnl_attr_nest_end(out, key);
    mnl_attr_nest_end(out, element);
    mnl_attr_nest_end(out, list);
    end_message(&batch->messages, out);
}

/* A chain can be deleted only when nothing jumps to it any more. */
static void add_removals(struct batch *batch, const struct nft_branch *removed, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (*removed[i].map != '\0') {
            add_element_removal(batch, &removed[i]);
        }
        if (*removed[i].chain != '\0') {
            add_command(batch, NFT_MSG_DELRULE, NFTA_RULE_CHAIN, removed[i].chain);
        }
    }
    for (size_t i = 0; i < count; i++) {
        if (*removed[i].chain != '\0') {
            add_command(batch, NFT_MSG_DELCHAIN, NFTA_CHAIN_NAME, removed[i].chain);
        }
    }
}

/* Completes and sends a batch that has begun. */
static int commit(struct batch *batch, struct nft_table table, const char *body, const struct nft_branch *removed,
                  size_t removed_count, struct error *err)
{
    pthread_mutex_lock(&nft.lock);
    int status = open_host(err) == STATUS_OK ? translate(batch, table, body, err) : (int)err->code;
    if (status == STATUS_OK) {
        add_removals(batch, removed, removed_count);
        status = send_batch(nft.host, batch, err);
    }
    if (status == STATUS_OK) {
        observe_generation(1);
    }
    pthread_mutex_unlock(&nft.lock);
    buf_free(&batch->messages);
    return status;
}

int nft__patch_table(struct nft_table table, const char *body, const struct nft_branch *removed, size_t removed_count,
                     struct error *err)
{
    struct batch batch = batch_for(table);
    add_boundary(&batch, NFNL_MSG_BATCH_BEGIN);
    return commit(&batch, table, body, removed, removed_count, err);
}

int nft__replace_table(struct nft_table table, const char *body, struct error *err)
{
    struct batch batch = batch_for(table);
    struct error copying = ERROR_INIT;
    add_boundary(&batch, NFNL_MSG_BATCH_BEGIN);
    add_command(&batch, NFT_MSG_NEWTABLE, 0, NULL); /* lets the deletion succeed if the table is missing */
    add_command(&batch, NFT_MSG_DELTABLE, 0, NULL);
    if (!str_empty(body)) {
        add_command(&batch, NFT_MSG_NEWTABLE, 0, NULL);
    }
    if (commit(&batch, table, body, NULL, 0, &copying) == STATUS_OK) {
        return STATUS_OK;
    }
    /* The host may forbid a new namespace. If the rules themselves fail, nft explains that better than the kernel. */
    struct buf script = {0};
    buf_printf(&script, "add table %s %s\ndelete table %s %s\n", table.family, batch.table, table.family, batch.table);
    if (!str_empty(body)) {
        buf_printf(&script, "table %s %s {\n%s}\n", table.family, batch.table, body);
    }
    const int status = nft__commit(&script, err);
    if (status == STATUS_OK) {
        log_warn("nftables.copy", "table=%s text=\"%s\"", batch.table, copying.text);
    }
    return status;
}

/* ---- inspecting ---- */

uint64_t nft__outside_changes(void)
{
    pthread_mutex_lock(&nft.lock);
    observe_generation(0);
    const uint64_t changes = nft.outside_changes;
    pthread_mutex_unlock(&nft.lock);
    return changes;
}

static int read_objects(struct nft_table table, int type, const char *name, struct buf *answers, struct error *err)
{
    const struct batch batch = batch_for(table);
    pthread_mutex_lock(&nft.lock);
    const int status = open_host(err) == STATUS_OK ? dump(nft.host, &batch, type, name, answers, err) : (int)err->code;
    pthread_mutex_unlock(&nft.lock);
    return status;
}

int nft__count_rules(struct nft_table table, size_t *count, struct error *err)
{
    struct buf rules = {0};
    const int status = read_objects(table, NFT_MSG_GETRULE, NULL, &rules, err);
    *count = 0;
    for (const struct nlmsghdr *one = NULL; (one = netlink__next_message(&rules, one)) != NULL;) {
        ++*count;
    }
    buf_free(&rules);
    return status;
}

static uint64_t counted_packets(struct netlink_attributes expression)
{
    const struct nlattr *packets =
        netlink__find(netlink__nested(netlink__find(expression, NFTA_EXPR_DATA)), NFTA_COUNTER_PACKETS);
    uint64_t number = 0;
    if (str_eq(netlink__text(expression, NFTA_EXPR_NAME), "counter") && packets != NULL &&
        mnl_attr_get_payload_len(packets) == sizeof number) {
        memcpy(&number, mnl_attr_get_payload(packets), sizeof number);
    }
    return be64toh(number);
}

int nft__count_packets(struct nft_table table, const char *chain, uint64_t *count, struct error *err)
{
    struct buf rules = {0};
    const int status = read_objects(table, NFT_MSG_GETRULE, chain, &rules, err);
    *count = 0;
    for (const struct nlmsghdr *one = NULL; (one = netlink__next_message(&rules, one)) != NULL;) {
        struct netlink_attributes list = netlink__nested(netlink__find(attributes_of(one), NFTA_RULE_EXPRESSIONS));
        for (const struct nlattr *expression; (expression = netlink__next(&list)) != NULL;) {
            *count += counted_packets(netlink__nested(expression));
        }
    }
    buf_free(&rules);
    return status;
}

static struct nft_element read_element(struct netlink_attributes list)
{
    const struct nlattr *key = netlink__find(netlink__nested(netlink__find(list, NFTA_SET_ELEM_KEY)), NFTA_DATA_VALUE);
    const struct nlattr *expiration = netlink__find(list, NFTA_SET_ELEM_EXPIRATION);
    struct nft_element element = {0};
    uint64_t expires_ms = 0;
    if (key != NULL && mnl_attr_get_payload_len(key) <= sizeof element.key) {
        memcpy(element.key, mnl_attr_get_payload(key), mnl_attr_get_payload_len(key));
    }
    if (expiration != NULL && mnl_attr_get_payload_len(expiration) == sizeof expires_ms) {
        memcpy(&expires_ms, mnl_attr_get_payload(expiration), sizeof expires_ms);
    }
    element.expires_ms = (int64_t)be64toh(expires_ms);
    return element;
}

int nft__list_elements(struct nft_table table, const char *set, struct arena *arena, struct nft_elements *out,
                       struct error *err)
{
    struct buf answers = {0};
    const int status = read_objects(table, NFT_MSG_GETSETELEM, set, &answers, err);
    *out = (struct nft_elements){0};
    for (const struct nlmsghdr *one = NULL; (one = netlink__next_message(&answers, one)) != NULL;) {
        struct netlink_attributes list =
            netlink__nested(netlink__find(attributes_of(one), NFTA_SET_ELEM_LIST_ELEMENTS));
        for (const struct nlattr *element; (element = netlink__next(&list)) != NULL;) {
            out->items = arena_grow(arena, out->items, out->count, sizeof *out->items);
            out->items[out->count++] = read_element(netlink__nested(element));
        }
    }
    buf_free(&answers);
    return status;
}
