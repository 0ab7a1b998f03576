/* Delivers the rows of overlays to the members; see overlay.h. Runs on the leader.
 *
 * The leader remembers what each member has confirmed in this term, and sends the changes since then. Each member has
 * its own delivery thread while there is work for it, so a member that does not respond delays no other. */
#include "overlay.h"

#include "catch_up.h"
#include "covey/internal/v1/overlay.call.h"
#include "server/cluster/members.h"
#include "server/core/base/background_task.h"
#include "server/services/networks/networks_member.h"

#include <stdlib.h>
#include <string.h>

enum {
    RETRY_MS = 3000,               /* after a failed delivery or key exchange */
    KEY_CHECK_MS = 60 * 60 * 1000, /* members of encrypted overlays are asked this often for keys that are due */
    KEY_CALL_MS = 10000,
    PENDING_MAX = 64, /* changed overlays that are remembered one by one */
};

typedef Covey__Internal__V1__UpdateOverlayRequest Update;
typedef Covey__Internal__V1__UpdateOverlayResponse UpdateResponse;

/* What a member has confirmed of one overlay. */
struct receipt {
    int64_t network, serial;
    char topology[65];    /* digest; empty if the member needs a complete update */
    int64_t key_check_ms; /* when to ask again for keys that are due */
    bool failed;
};

/* The overlays that may have changed. */
struct pending {
    bool all;
    size_t count;
    int64_t ids[PENDING_MAX];
};

struct recipient {
    uint64_t member;
    struct background_task task;
    struct pending pending; /* protected by delivery.lock */
    pthread_mutex_t lock;   /* held during a delivery; protects the fields below */
    uint64_t term, sequence;
    struct receipt *receipts;
    size_t receipt_count;
    struct recipient *next;
};

static struct {
    pthread_mutex_t lock;         /* protects the rest; never held during a call */
    struct recipient *recipients; /* never freed: one for each member that this process has served */
    struct pending pending;       /* what the dispatcher has not passed on yet */
    char members[65];             /* digest of the view's term and members when all overlays were last compared */
    uint64_t sender;              /* random ID of this process */
    uint64_t seen_term, seen_revision;
    int64_t due_ms; /* of the next round without a change */
} delivery = {.lock = PTHREAD_MUTEX_INITIALIZER};

static int64_t deliver_pending(void *ud);

static struct recipient *get_recipient(uint64_t member)
{
    pthread_mutex_lock(&delivery.lock);
    struct recipient *recipient = delivery.recipients;
    while (recipient != NULL && recipient->member != member) {
        recipient = recipient->next;
    }
    if (recipient == NULL) {
        recipient = xcalloc(1, sizeof *recipient);
        *recipient =
            (struct recipient){.member = member, .lock = PTHREAD_MUTEX_INITIALIZER, .next = delivery.recipients};
        recipient->task = (struct background_task){.name = "overlay", .run = deliver_pending, .ud = recipient};
        delivery.recipients = recipient;
    }
    if (delivery.sender == 0) {
        random_bytes(&delivery.sender, sizeof delivery.sender);
    }
    pthread_mutex_unlock(&delivery.lock);
    return recipient;
}

/* The caller holds recipient->lock. */
static struct receipt *get_receipt(struct recipient *recipient, int64_t network)
{
    const uint64_t term = daemon_leading_term(the_daemon);
    if (recipient->term != term) {
        recipient->term = term;
        recipient->receipt_count = 0;
    }
    for (size_t i = 0; i < recipient->receipt_count; i++) {
        if (recipient->receipts[i].network == network) {
            return &recipient->receipts[i];
        }
    }
    recipient->receipts = xrealloc(recipient->receipts, (recipient->receipt_count + 1) * sizeof *recipient->receipts);
    recipient->receipts[recipient->receipt_count] = (struct receipt){.network = network};
    return &recipient->receipts[recipient->receipt_count++];
}

/* The caller holds delivery.lock. */
static void add_pending(struct pending *pending, int64_t id)
{
    for (size_t i = 0; i < pending->count; i++) {
        if (pending->ids[i] == id) {
            return;
        }
    }
    if (pending->count == PENDING_MAX) {
        pending->all = true;
    } else {
        pending->ids[pending->count++] = id;
    }
}

static struct pending take_pending(struct pending *pending)
{
    pthread_mutex_lock(&delivery.lock);
    const struct pending taken = *pending;
    *pending = (struct pending){0};
    pthread_mutex_unlock(&delivery.lock);
    return taken;
}

/* Such a round compares all overlays. */
static void schedule_round(int64_t in_ms)
{
    const int64_t due_ms = time_mono_ms() + in_ms;
    pthread_mutex_lock(&delivery.lock);
    if (delivery.due_ms == 0 || due_ms < delivery.due_ms) {
        delivery.due_ms = due_ms;
    }
    pthread_mutex_unlock(&delivery.lock);
}

/* ---- building an update ---- */

struct shipment {
    struct recipient *recipient;
    const struct overlay *overlay;
    struct receipt *receipt;
    struct arena *arena;
    Update update;
    Covey__Internal__V1__OverlayTopology topology;
    char digest[65];
    int64_t stored_mtu; /* the wire MTU in the member's row; -1 if it has no row */
};

#define NIC_COLUMNS                                                                                                    \
    "granted, location, name, hwaddr, ipv4, ipv6,"                                                                     \
    " (SELECT p.name FROM instances AS i JOIN projects AS p ON p.id = i.project_id WHERE i.id = instance_id)"

/* Columns: row ID, granted, location, name, MAC address, IPv4 address, IPv6 address, project. */
static int add_nics(struct sql_stmt *rows, struct shipment *shipment, struct error *err)
{
    Update *update = &shipment->update;
    struct arena *arena = shipment->arena;
    while (sql_next(rows)) {
        if (sql_int(rows, 1) == 0) {
            update->removed_nics = arena_grow(arena, update->removed_nics, update->n_removed_nics, sizeof(int64_t));
            update->removed_nics[update->n_removed_nics++] = sql_int(rows, 0);
            continue;
        }
        Covey__Internal__V1__OverlayNic *nic = arena_alloc(arena, sizeof *nic);
        covey__internal__v1__overlay_nic__init(nic);
        nic->id = sql_int(rows, 0);
        nic->member = (uint64_t)sql_int(rows, 2);
        nic->name = arena_strdup(arena, sql_text(rows, 3));
        nic->hwaddr = arena_strdup(arena, sql_text(rows, 4));
        if (!sql_null(rows, 5)) {
            nic->ipv4 = arena_alloc(arena, SUBNET_TEXT_MAX);
            ipv4_text((uint32_t)sql_int(rows, 5), nic->ipv4);
        }
        nic->ipv6 = arena_strdup(arena, sql_text(rows, 6));
        nic->project = arena_strdup(arena, sql_text(rows, 7));
        update->nics = arena_grow(arena, update->nics, update->n_nics, sizeof(void *));
        update->nics[update->n_nics++] = nic;
    }
    return sql_done(rows, err);
}

static void digest_topology(struct shipment *shipment)
{
    const size_t size = protobuf_c_message_get_packed_size(&shipment->topology.base);
    uint8_t *packed = arena_alloc(shipment->arena, size + 1);
    protobuf_c_message_pack(&shipment->topology.base, packed);
    sha256_hex(packed, size, shipment->digest);
}

static int read_update(struct sql *sql, void *ud, struct error *err)
{
    struct shipment *shipment = ud;
    Update *update = &shipment->update;
    const int64_t network = shipment->overlay->id;
    covey__internal__v1__update_overlay_request__init(update);
    update->network = (char *)shipment->overlay->name;
    update->base_serial = shipment->receipt->serial;
    if (overlay_load_topology(sql, shipment->overlay, shipment->arena, &shipment->topology, err) != STATUS_OK ||
        sql_get_int(sql, &update->serial, err,
                    "SELECT coalesce(max(serial), 0) FROM networks_changes WHERE network_id = ?1", "i",
                    network) != STATUS_OK ||
        sql_get_int(sql, &shipment->stored_mtu, err,
                    "SELECT coalesce(max(wire_mtu), -1) FROM networks_addresses WHERE node_id = ?1 AND network_id = ?2",
                    "ii", (int64_t)shipment->recipient->member, network) != STATUS_OK) {
        return (int)err->code;
    }
    shipment->topology.recipient = shipment->recipient->member;
    digest_topology(shipment);
    if (str_eq(shipment->digest, shipment->receipt->topology) &&
        update->serial - update->base_serial <= OVERLAY_CHANGES_MAX) {
        return add_nics(sql_query(sql,
                                  "SELECT DISTINCT c.address_id, " NIC_COLUMNS
                                  " FROM networks_changes AS c LEFT JOIN networks_addresses AS a ON a.id = c.address_id"
                                  " WHERE c.network_id = ?1 AND c.serial > ?2",
                                  "ii", network, update->base_serial),
                        shipment, err);
    }
    update->topology = &shipment->topology;
    return add_nics(sql_query(sql,
                              "SELECT id, " NIC_COLUMNS " FROM networks_addresses"
                              " WHERE network_id = ?1 AND instance_id IS NOT NULL AND granted",
                              "i", network),
                    shipment, err);
}

/* ---- what follows from a member's response ---- */

struct reported_mtu {
    int64_t network, member, mtu;
};

static int write_mtu(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct reported_mtu *report = ud;
    overlay_changed(report->network);
    return sql_exec(sql, err, "UPDATE networks_addresses SET wire_mtu = ?3 WHERE node_id = ?2 AND network_id = ?1",
                    "iii", report->network, report->member, report->mtu);
}

/* The receiver installs the key before the sender uses it. The leader passes it on and does not keep it. */
static int renew_key(const char *network, uint64_t sender, uint64_t receiver, struct arena *arena, struct error *err)
{
    Covey__Internal__V1__CreateOverlayKeyRequest request = COVEY__INTERNAL__V1__CREATE_OVERLAY_KEY_REQUEST__INIT;
    Covey__Internal__V1__OverlayKey *key = NULL;
    request.network = (char *)network;
    request.sender = sender;
    if (overlay_agent_create_overlay_key(to_agent(receiver, arena, KEY_CALL_MS), &request, &key, err) != STATUS_OK) {
        return (int)err->code;
    }
    return overlay_agent_use_overlay_key(to_agent(sender, arena, KEY_CALL_MS), key, NULL, err);
}

static bool is_connected(uint64_t member)
{
    return member == daemon_id(the_daemon) || attach_member_ready(member);
}

/* A pair that cannot be keyed now is tried again later, and does not keep the member from starting instances. */
static void renew_keys(const struct shipment *shipment, const UpdateResponse *response)
{
    const char *name = shipment->overlay->name;
    const uint64_t member = shipment->recipient->member;
    int64_t next_ms = KEY_CHECK_MS;
    for (size_t i = 0; i < response->n_unkeyed_members; i++) {
        const uint64_t other = response->unkeyed_members[i];
        struct error err = ERROR_INIT;
        if (!is_connected(other)) {
            next_ms = RETRY_MS;
        } else if (renew_key(name, member, other, shipment->arena, &err) != STATUS_OK ||
                   renew_key(name, other, member, shipment->arena, &err) != STATUS_OK) {
            log_info("overlay.keys", "network=%s members=%llu,%llu error=\"%s\"", name, (unsigned long long)member,
                     (unsigned long long)other, err.text);
            next_ms = RETRY_MS;
        }
    }
    shipment->receipt->key_check_ms = time_mono_ms() + next_ms;
}

/* ---- one member ---- */

enum urgency {
    SEND_CHANGES, /* nothing is sent if nothing has changed */
    SEND_ALWAYS,  /* also confirms that the member still has its state */
    SEND_COMPLETE,
};

static bool is_worth_sending(const struct shipment *shipment)
{
    const Update *update = &shipment->update;
    return update->topology != NULL || update->serial != update->base_serial ||
           (overlay_is_encrypted(shipment->overlay) && time_mono_ms() >= shipment->receipt->key_check_ms);
}

/* Leaves *out NULL if there was nothing to send. */
static int send_update(struct shipment *shipment, enum urgency urgency, const UpdateResponse **out, struct error *err)
{
    Covey__Internal__V1__UpdateOverlayResponse *response = NULL;
    *out = NULL;
    /* The leader's own replica has every committed change, and members refuse the calls of a former leader. */
    if (daemon_read(the_daemon, DB_LOCAL, read_update, shipment, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (shipment->stored_mtu < 0 || (urgency == SEND_CHANGES && !is_worth_sending(shipment))) {
        return STATUS_OK;
    }
    if (!daemon_leads(the_daemon)) {
        return error_not_leader(err, daemon_leader_id(the_daemon));
    }
    shipment->update.sender = delivery.sender;
    shipment->update.sequence = ++shipment->recipient->sequence;
    const int status =
        overlay_agent_update_overlay(to_agent(shipment->recipient->member, shipment->arena, NETWORK_AGENT_TIMEOUT_MS),
                                     &shipment->update, &response, err);
    *out = response;
    return status;
}

static int deliver_locked(struct shipment *shipment, enum urgency urgency, struct error *err)
{
    struct receipt *receipt = shipment->receipt;
    const UpdateResponse *response = NULL;
    if (urgency == SEND_COMPLETE) {
        receipt->topology[0] = '\0';
    }
    if (send_update(shipment, urgency, &response, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (response != NULL && response->needs_complete) {
        receipt->topology[0] = '\0';
        if (send_update(shipment, urgency, &response, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    if (response == NULL) {
        return STATUS_OK;
    }
    receipt->serial = shipment->update.serial;
    memcpy(receipt->topology, shipment->digest, sizeof receipt->topology);
    if (overlay_is_encrypted(shipment->overlay)) {
        renew_keys(shipment, response);
    }
    struct reported_mtu report = {shipment->overlay->id, (int64_t)shipment->recipient->member, response->wire_mtu};
    return report.mtu == shipment->stored_mtu
               ? STATUS_OK
               : daemon_write(the_daemon, NULL, write_mtu, &report, NULL, NULL, NULL, err);
}

static int deliver_overlay(struct recipient *recipient, const struct overlay *overlay, enum urgency urgency,
                           struct arena *arena, struct error *err)
{
    struct shipment shipment = {.recipient = recipient, .overlay = overlay, .arena = arena};
    pthread_mutex_lock(&recipient->lock);
    struct receipt *receipt = shipment.receipt = get_receipt(recipient, overlay->id);
    const int status = deliver_locked(&shipment, urgency, err);
    if (status != STATUS_OK) {
        if (!receipt->failed) {
            log_warn("overlay.delivery", "network=%s member=%llu error=\"%s\"", overlay->name,
                     (unsigned long long)recipient->member, err->text);
        }
        receipt->topology[0] = '\0';
        schedule_round(RETRY_MS);
    } else if (overlay_is_encrypted(overlay)) {
        schedule_round(receipt->key_check_ms - time_mono_ms());
    }
    receipt->failed = status != STATUS_OK;
    pthread_mutex_unlock(&recipient->lock);
    return status;
}

struct selection {
    const char *name; /* without a name and an ID, all are selected */
    int64_t id;
    struct arena arena;
    struct overlay *overlays;
    size_t count;
};

static int read_selection(struct sql *sql, void *ud, struct error *err)
{
    struct selection *selection = ud;
    if (selection->id != 0) {
        return overlays_load_id(sql, selection->id, &selection->arena, &selection->overlays, &selection->count, err);
    }
    return overlays_load(sql, selection->name, &selection->arena, &selection->overlays, &selection->count, err);
}

/* The caller clears selection->arena. */
static int select_overlays(const char *name, int64_t id, struct selection *selection, struct error *err)
{
    *selection = (struct selection){.name = name, .id = id};
    arena_init(&selection->arena);
    return daemon_read(the_daemon, DB_LOCAL, read_selection, selection, NULL, err);
}

int overlay_deliver(uint64_t member, const char *name, bool complete, struct error *err)
{
    struct selection selection;
    int status = select_overlays(name, 0, &selection, err);
    if (status == STATUS_OK && selection.count > 0) {
        status = deliver_overlay(get_recipient(member), selection.overlays, complete ? SEND_COMPLETE : SEND_ALWAYS,
                                 &selection.arena, err);
    }
    arena_clear(&selection.arena);
    return status;
}

struct broadcast {
    const struct view *view;
    const char *name;
};

static void deliver_by_index(void *ud, size_t index, struct arena *arena)
{
    const struct broadcast *broadcast = ud;
    const uint64_t member = broadcast->view->message->members[index]->id;
    if (is_connected(member)) {
        overlay_deliver(member, broadcast->name, false, ERROR_IGNORED); /* a failure is logged and repeated */
    }
}

void overlay_deliver_to_all(const char *name)
{
    struct broadcast broadcast = {view_get(), name};
    members_each(broadcast.view->message->n_members, deliver_by_index, &broadcast);
    view_unref(broadcast.view);
}

/* ---- in the background ---- */

static void queue_work(struct background_task *task)
{
    if (!background_task_request(task)) {
        schedule_round(RETRY_MS);
    }
}

/* `id` is 0 for all overlays. */
static void deliver_changes(struct recipient *recipient, int64_t id)
{
    struct selection selection;
    if (select_overlays(NULL, id, &selection, ERROR_IGNORED) != STATUS_OK) {
        schedule_round(RETRY_MS);
        selection.count = 0;
    }
    for (size_t i = 0; i < selection.count; i++) {
        const struct overlay *overlay = &selection.overlays[i];
        if (overlay->state == PHASED_CREATED &&
            deliver_overlay(recipient, overlay, SEND_CHANGES, &selection.arena, ERROR_IGNORED) == STATUS_NOT_FOUND) {
            networks_member_missed(recipient->member);
        }
    }
    arena_clear(&selection.arena);
}

static int64_t deliver_pending(void *ud)
{
    struct recipient *recipient = ud;
    if (daemon_leads(the_daemon)) {
        const struct pending pending = take_pending(&recipient->pending);
        for (size_t i = 0; i < (pending.all ? 1 : pending.count); i++) {
            deliver_changes(recipient, pending.all ? 0 : pending.ids[i]);
        }
    }
    return BACKGROUND_DONE; /* a failure has scheduled another round */
}

static int write_nothing(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return STATUS_OK;
}

static int read_any(struct sql *sql, void *ud, struct error *err)
{
    return sql_get_int(sql, ud, err,
                       "SELECT EXISTS (SELECT 1 FROM networks CROSS JOIN networks_config ON network_id = networks.id"
                       " AND node_id IS NULL AND key = 'bridge.mode' AND value = ?1)",
                       "s", overlay_driver.mode);
}

static void pass_on(const struct pending *pending, uint64_t member)
{
    struct recipient *recipient = get_recipient(member);
    pthread_mutex_lock(&delivery.lock);
    recipient->pending.all = recipient->pending.all || pending->all;
    for (size_t i = 0; i < pending->count; i++) {
        add_pending(&recipient->pending, pending->ids[i]);
    }
    const bool has_work = recipient->pending.all || recipient->pending.count > 0;
    pthread_mutex_unlock(&delivery.lock);
    if (has_work && member_online(the_daemon, member)) { /* The return of a member changes the view. */
        queue_work(&recipient->task);
    }
}

static void dispatch_round(void)
{
    const struct pending pending = take_pending(&delivery.pending);
    int64_t any = 0;
    /* The transaction that called overlay_changed() may still be open. Writes are answered in order, so an empty one
     * waits for the commit of those before it. */
    if (pending.count > 0 &&
        daemon_write(the_daemon, NULL, write_nothing, NULL, NULL, NULL, NULL, ERROR_IGNORED) != STATUS_OK) {
        schedule_round(RETRY_MS);
    }
    if (daemon_read(the_daemon, DB_LOCAL, read_any, &any, NULL, ERROR_IGNORED) != STATUS_OK) {
        schedule_round(RETRY_MS);
    }
    const struct view *view = view_get();
    for (size_t i = 0; i < view->message->n_members && any != 0; i++) {
        pass_on(&pending, view->message->members[i]->id);
    }
    view_unref(view);
}

static int64_t dispatch_pending(void *ud)
{
    if (daemon_leads(the_daemon)) {
        dispatch_round();
    }
    return BACKGROUND_DONE;
}

static struct background_task dispatcher = {.name = "overlay", .run = dispatch_pending};

void overlay_changed(int64_t id)
{
    pthread_mutex_lock(&delivery.lock);
    add_pending(&delivery.pending, id);
    pthread_mutex_unlock(&delivery.lock);
    queue_work(&dispatcher);
}

/* Most changes of the view, such as that for a new network, leave the topologies alone. */
static void digest_members(const struct view *view, char out[65])
{
    struct buf text = {0};
    buf_printf(&text, "%llu", (unsigned long long)view->message->term);
    for (size_t i = 0; i < view->message->n_members; i++) {
        const Covey__Internal__V1__ViewMember *member = view->message->members[i];
        buf_printf(&text, " %llu %s %lld %d", (unsigned long long)member->id, member->address, (long long)member->state,
                   member->online);
    }
    sha256_hex(text.data, text.len, out);
    buf_free(&text);
}

void overlays_tick(struct daemon *daemon, bool serves)
{
    if (!serves) {
        return;
    }
    const struct view *view = view_get();
    pthread_mutex_lock(&delivery.lock);
    const bool scheduled = delivery.due_ms != 0 && time_mono_ms() >= delivery.due_ms;
    const bool due =
        scheduled || view->message->term != delivery.seen_term || view->message->revision != delivery.seen_revision;
    if (due) {
        char members[sizeof delivery.members];
        digest_members(view, members);
        delivery.pending.all = delivery.pending.all || scheduled || !str_eq(members, delivery.members);
        memcpy(delivery.members, members, sizeof members);
        delivery.seen_term = view->message->term;
        delivery.seen_revision = view->message->revision;
        delivery.due_ms = scheduled ? 0 : delivery.due_ms;
    }
    pthread_mutex_unlock(&delivery.lock);
    view_unref(view);
    if (due) {
        queue_work(&dispatcher);
    }
}
