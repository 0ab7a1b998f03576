/* Encrypts an overlay's tunnel with IPsec ESP in transport mode; see overlay.h.
 *
 * Two policies require ESP for the overlay's UDP port, so nothing passes in clear while a key is missing. Each pair of
 * members has a key for each direction, which the receiver generates. A key exists only in the two kernels and is
 * installed once, because AES-GCM must never repeat a counter. Keys reach ip on its standard input, never as arguments.
 * The request ID of the policies and keys is the port. */
#include "overlay.h"

#include "server/agent/system/link.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

enum {
    KEY_BYTES = 36, /* AES-256 and four bytes of salt */
    KEY_LIFETIME_MS = 24 * 60 * 60 * 1000,
    SPI_MIN = 256, /* lower ones are reserved */
    MARKER_BYTES_MAX = 128,
};

static uint32_t generate_key(char key[2 * KEY_BYTES + 1])
{
    random_hex(key, KEY_BYTES);
    return random_u32() % (UINT32_MAX - SPI_MIN) + SPI_MIN;
}

static void add_key_command(struct buf *lines, const char *source, const char *destination, uint32_t spi, int64_t port,
                            const char *key)
{
    buf_printf(lines,
               "xfrm state add src %s dst %s proto esp spi 0x%08x reqid %lld mode transport flag esn"
               " replay-window 1024 aead rfc4106(gcm(aes)) 0x%s 128\n",
               source, destination, spi, (long long)port, key);
}

static void add_delete_command(struct buf *lines, const char *source, const char *destination, uint32_t spi)
{
    buf_printf(lines, "xfrm state delete src %s dst %s proto esp spi 0x%08x\n", source, destination, spi);
}

/* Frees `lines`. */
static int run_commands(struct buf *lines, struct error *err)
{
    const int status = link__run_batch(NULL, lines->data, err);
    if (lines->len > 0) {
        explicit_bzero(lines->data, lines->len);
    }
    buf_free(lines);
    return status;
}

int overlay__check_kernel(struct error *err)
{
    static const char trial[] = "127.0.0.1"; /* No policy selects this key, so no packet uses it. */
    char key[2 * KEY_BYTES + 1];
    struct buf lines = {0};
    struct error reason = ERROR_INIT;
    const uint32_t spi = generate_key(key);
    add_key_command(&lines, trial, trial, spi, 0, key);
    add_delete_command(&lines, trial, trial, spi);
    if (run_commands(&lines, &reason) != STATUS_OK) {
        return error_set(err, STATUS_FAILED_PRECONDITION,
                         "overlay.encryption requires a kernel with IPsec ESP and AES-GCM (%s)", reason.text);
    }
    return STATUS_OK;
}

int overlay__check_encryption(const struct network *network, struct error *err)
{
    return network__bool(network, "overlay.encryption") ? overlay__check_kernel(err) : STATUS_OK;
}

/* ---- policies ---- */

/* UDP is named by its number, because a minimal host has no /etc/protocols. */
static void add_policy_command(struct buf *lines, bool install, bool inbound, const char *local, long long port)
{
    const char *any = strchr(local, ':') != NULL ? "::/0" : "0.0.0.0/0";
    buf_printf(lines, "xfrm policy %s src %s dst %s proto 17 dport %lld dir %s", install ? "update" : "delete",
               inbound ? any : local, inbound ? local : any, port, inbound ? "in" : "out");
    if (install) {
        buf_printf(lines, " tmpl proto esp reqid %lld mode transport", port);
    }
    buf_puts(lines, "\n");
}

/* Runs by itself, because a batch ends at the first policy that is missing. All are missing after a reboot. */
static void delete_policy(bool inbound, const char *local, long long port)
{
    struct buf lines = {0};
    add_policy_command(&lines, false, inbound, local, port);
    run_commands(&lines, ERROR_IGNORED);
}

/* This file holds the tunnel address and the port of the installed policies, so that they are found after a crash. */
static char *marker_path(const struct network *network)
{
    return xasprintf("%s/overlay.ipsec", network->dir);
}

static void delete_keys(const char *source, const char *destination, long long port)
{
    char request[24];
    snprintf(request, sizeof request, "%lld", port);
    const char *argv[16] = {"ip", "xfrm", "state", "deleteall"};
    size_t count = 4;
    if (source != NULL) {
        argv[count++] = "src";
        argv[count++] = source;
    }
    if (destination != NULL) {
        argv[count++] = "dst";
        argv[count++] = destination;
    }
    argv[count++] = "reqid";
    argv[count] = request;
    struct error err = ERROR_INIT;
    if (tool__run(argv, NULL, NULL, &err) != STATUS_OK) {
        log_warn("overlay.keys", "port=%lld text=\"%s\"", port, err.text);
    }
}

/* Removes the installed policies and their keys, unless the marker equals `wanted` (may be NULL). */
static void remove_outdated_policies(const struct network *network, const char *wanted)
{
    struct overlay_state *state = network->driver_state;
    char *path = marker_path(network);
    char local[SUBNET_TEXT_MAX];
    struct buf marker = {0};
    const char *space = NULL;
    int64_t port = 0;
    if (file_read(path, MARKER_BYTES_MAX, &marker, ERROR_IGNORED) == STATUS_OK && marker.len > 0 &&
        !str_eq(marker.data, wanted) && (space = strchr(marker.data, ' ')) != NULL &&
        parse_i64(space + 1, 1, UINT16_MAX, &port) == 0) {
        snprintf(local, sizeof local, "%.*s", (int)(space - marker.data), marker.data);
        delete_policy(false, local, port);
        delete_policy(true, local, port);
        delete_keys(local, NULL, port);
        delete_keys(NULL, local, port);
        unlink(path);
        if (state != NULL) {
            state->key_count = 0;
        }
    }
    buf_free(&marker);
    free(path);
}

void overlay__remove_encryption(const struct network *network)
{
    remove_outdated_policies(network, NULL);
}

static void delete_keys_of_former_peers(const struct network *network)
{
    struct overlay_state *state = network->driver_state;
    for (size_t i = state->key_count; i > 0; i--) {
        const char *address = state->keys[i - 1].address;
        bool is_peer = false;
        for (size_t k = 0; k < state->topology->n_members && !is_peer; k++) {
            is_peer = str_eq(state->topology->members[k]->tunnel_address, address);
        }
        if (!is_peer) {
            delete_keys(state->own->tunnel_address, address, overlay__number(network, "overlay.port"));
            delete_keys(address, state->own->tunnel_address, overlay__number(network, "overlay.port"));
            state->keys[i - 1] = state->keys[--state->key_count];
        }
    }
}

int overlay__apply_encryption(const struct network *network, struct error *err)
{
    const struct overlay_state *state = network->driver_state;
    const char *local = state->own->tunnel_address;
    const long long port = overlay__number(network, "overlay.port");
    if (!network__bool(network, "overlay.encryption") || *local == '\0') {
        overlay__remove_encryption(network);
        return STATUS_OK;
    }
    char marker[MARKER_BYTES_MAX];
    snprintf(marker, sizeof marker, "%s %lld", local, port);
    remove_outdated_policies(network, marker);
    delete_keys_of_former_peers(network);
    char *path = marker_path(network);
    const int status = file_write_atomic(path, marker, strlen(marker), 0600, err);
    free(path);
    if (status != STATUS_OK) {
        return status;
    }
    struct buf lines = {0};
    add_policy_command(&lines, true, false, local, port);
    add_policy_command(&lines, true, true, local, port);
    return run_commands(&lines, err);
}

/* ---- keys ---- */

static struct key_ages *get_key_ages(struct overlay_state *state, const OverlayMember *peer)
{
    for (size_t i = 0; i < state->key_count; i++) {
        if (str_eq(state->keys[i].address, peer->tunnel_address)) {
            return &state->keys[i];
        }
    }
    state->keys = xrealloc(state->keys, (state->key_count + 1) * sizeof *state->keys);
    struct key_ages *ages = &state->keys[state->key_count++];
    *ages = (struct key_ages){0};
    snprintf(ages->address, sizeof ages->address, "%s", peer->tunnel_address);
    return ages;
}

bool overlay__needs_keys(const struct network *network, const OverlayMember *peer)
{
    const struct key_ages *ages = get_key_ages(network->driver_state, peer);
    const int64_t oldest_ms = ages->inbound_ms < ages->outbound_ms ? ages->inbound_ms : ages->outbound_ms;
    return oldest_ms == 0 || time_mono_ms() - oldest_ms >= KEY_LIFETIME_MS;
}

/* Installs a key for one direction and deletes the older ones, except the `kept` newest of them. */
static int install_key(const struct network *network, const char *source, const char *destination,
                       const Covey__Internal__V1__OverlayKey *key, size_t kept, struct error *err)
{
    const int64_t port = overlay__number(network, "overlay.port");
    char request[24];
    struct buf listing = {0};
    struct buf lines = {0};
    snprintf(request, sizeof request, "%lld", (long long)port);
    if (tool__run((const char *const[]){"ip", "xfrm", "state", "list", "nokeys", "src", source, "dst", destination,
                                        "reqid", request, NULL},
                  NULL, &listing, err) != STATUS_OK) {
        buf_free(&listing);
        return (int)err->code;
    }
    add_key_command(&lines, source, destination, key->spi, port, key->key);
    bool installed = false;
    size_t older = 0;
    /* The kernel lists the newest key first. An SPI of 0 only marks that a packet found no key. */
    for (const char *at = listing.len > 0 ? listing.data : ""; (at = strstr(at, " spi 0x")) != NULL; at++) {
        const uint32_t spi = (uint32_t)strtoul(at + strlen(" spi 0x"), NULL, 16);
        installed = installed || spi == key->spi;
        if (spi != 0 && ++older > kept) {
            add_delete_command(&lines, source, destination, spi);
        }
    }
    buf_free(&listing);
    if (installed) { /* The request was repeated. */
        lines.data[0] = '\0';
    }
    return run_commands(&lines, err);
}

int overlay__create_key(const struct network *network, const OverlayMember *peer, Covey__Internal__V1__OverlayKey *out,
                        struct arena *arena, struct error *err)
{
    struct overlay_state *state = network->driver_state;
    out->network = arena_strdup(arena, network->name);
    out->receiver = state->own->id;
    out->key = arena_alloc(arena, 2 * KEY_BYTES + 1);
    out->spi = generate_key(out->key);
    /* The sender uses the previous key until the new one reaches it, and both members may be renewing at once. */
    if (install_key(network, peer->tunnel_address, state->own->tunnel_address, out, 2, err) != STATUS_OK) {
        return (int)err->code;
    }
    get_key_ages(state, peer)->inbound_ms = time_mono_ms();
    return STATUS_OK;
}

int overlay__use_key(const struct network *network, const OverlayMember *peer,
                     const Covey__Internal__V1__OverlayKey *key, struct error *err)
{
    struct overlay_state *state = network->driver_state;
    if (key->spi < SPI_MIN || strlen(key->key) != 2 * (size_t)KEY_BYTES ||
        key->key[strspn(key->key, "0123456789abcdef")] != '\0') {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The overlay key is malformed");
    }
    if (install_key(network, state->own->tunnel_address, peer->tunnel_address, key, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    get_key_ages(state, peer)->outbound_ms = time_mono_ms();
    return STATUS_OK;
}
