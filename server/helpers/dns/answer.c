/* Passes a query to dnsmasq. A name in the network's domain becomes the label that it stands for in the asker's
 * project, and the labels in a response become names. All other messages pass unchanged. */
#include "resolver.h"

#include "proto/core/cleanup.h"

#include <ctype.h>
#include <ldns/ldns.h> /* after the headers that define bool */
#include <stdlib.h>
#include <string.h>
#include <strings.h>

enum { WAIT_S = 10 }; /* dnsmasq gives up on an upstream server after this time too */

/* The response for a hidden name is that of dnsmasq for this label, so it equals that for any unknown name. */
#define UNUSED_LABEL LABEL_PREFIX "none"

/* ---- messages ---- */

bool socket_limit_waits(int fd)
{
    const struct timeval limit = {.tv_sec = WAIT_S};
    return setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &limit, sizeof limit) == 0 &&
           setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit) == 0;
}

bool message_send(int fd, int type, const struct message *message)
{
    uint16_t length = htons((uint16_t)message->size);
    struct iovec parts[] = {{&length, type == SOCK_STREAM ? sizeof length : 0},
                            {(void *)message->bytes, message->size}};
    return sendmsg(fd, &(struct msghdr){.msg_iov = parts, .msg_iovlen = 2}, MSG_NOSIGNAL) ==
           (ssize_t)(parts[0].iov_len + message->size);
}

bool message_receive(int fd, int type, struct message *message)
{
    uint16_t length = htons(MESSAGE_BYTES_MAX);
    if (type == SOCK_STREAM && recv(fd, &length, sizeof length, MSG_WAITALL) != sizeof length) {
        return false;
    }
    const ssize_t size = recv(fd, message->bytes, ntohs(length), MSG_WAITALL);
    message->size = size > 0 ? (size_t)size : 0;
    return size >= LDNS_HEADER_SIZE && (type != SOCK_STREAM || size == ntohs(length));
}

/* Replaces a query by the response of dnsmasq. */
static bool exchange(int type, struct message *message)
{
    union endpoint server = settings.addresses[0];
    server.ipv4.sin_port = htons(DNSMASQ_PORT); /* Both families have the port here. */
    AUTO(close_descriptor) const int fd = socket(server.any.sa_family, type | SOCK_CLOEXEC, 0);
    return fd >= 0 && socket_limit_waits(fd) && connect(fd, &server.any, sizeof server) == 0 &&
           message_send(fd, type, message) && message_receive(fd, type, message);
}

static void free_packet(ldns_pkt **packet)
{
    ldns_pkt_free(*packet);
}

/* Returns NULL unless the message is valid and has one question. */
static ldns_pkt *parse(const struct message *message)
{
    ldns_pkt *packet = NULL;
    if (message->size < LDNS_HEADER_SIZE || LDNS_QDCOUNT(message->bytes) != 1 ||
        ldns_wire2pkt(&packet, message->bytes, message->size) != LDNS_STATUS_OK) {
        return NULL;
    }
    return packet;
}

static bool format(const ldns_pkt *packet, struct message *out)
{
    uint8_t *bytes = NULL;
    const bool fits = ldns_pkt2wire(&bytes, packet, &out->size) == LDNS_STATUS_OK && out->size <= sizeof out->bytes;
    if (fits) {
        memcpy(out->bytes, bytes, out->size);
    }
    free(bytes);
    return fits;
}

/* ---- names ---- */

enum name_kind { NAME_OTHER, NAME_SINGLE, NAME_IN_DOMAIN, NAME_REVERSE };

/* `first` receives the first label of a single name, or of one in the domain, in lower case. */
static enum name_kind classify(const ldns_rdf *name, char first[LABEL_BYTES])
{
    AUTO(free_memory) char *text = ldns_rdf2str(name);
    if (text == NULL) {
        core_oom();
    }
    for (char *at = text; *at != '\0'; at++) {
        *at = (char)tolower((unsigned char)*at);
    }
    text[strlen(text) - 1] = '\0'; /* the root */
    const size_t length = strcspn(text, ".\\");
    const bool is_plain = length > 0 && length < LABEL_BYTES && text[length] != '\\';
    snprintf(first, LABEL_BYTES, "%.*s", (int)length, text);
    if (is_plain && text[length] == '\0') {
        return NAME_SINGLE;
    }
    if (is_plain && strcasecmp(text + length + 1, settings.domain) == 0) {
        return NAME_IN_DOMAIN;
    }
    return str_eq(strrchr(text, '.'), ".arpa") ? NAME_REVERSE : NAME_OTHER;
}

/* Returns NULL if the name is too long. */
static ldns_rdf *qualify(const char *label, const char *domain)
{
    AUTO(free_memory) char *text = xasprintf("%s.%s", label, domain);
    return ldns_dname_new_frm_str(text);
}

static void rename_records(const ldns_rr_list *records, const ldns_rdf *from, const ldns_rdf *to)
{
    for (size_t i = 0; i < ldns_rr_list_rr_count(records); i++) {
        ldns_rr *record = ldns_rr_list_rr(records, i);
        if (ldns_dname_compare(ldns_rr_owner(record), from) == 0) {
            ldns_rdf_deep_free(ldns_rr_owner(record));
            ldns_rr_set_owner(record, ldns_rdf_clone(to));
        }
    }
}

/* Asks for a label in the domain instead of the query's name, and writes the response to the query. */
static bool ask_for_label(const ldns_pkt *query, const char *label, int type, struct message *out)
{
    const ldns_rdf *asked = ldns_rr_owner(ldns_rr_list_rr(ldns_pkt_question(query), 0));
    AUTO(free_packet) ldns_pkt *changed = ldns_pkt_clone(query);
    ldns_rdf *name = qualify(label, settings.domain);
    if (changed == NULL || name == NULL) {
        ldns_rdf_deep_free(name);
        return false;
    }
    rename_records(ldns_pkt_question(changed), asked, name);
    AUTO(free_packet) ldns_pkt *response = format(changed, out) && exchange(type, out) ? parse(out) : NULL;
    if (response != NULL) {
        rename_records(ldns_pkt_question(response), name, asked);
        rename_records(ldns_pkt_answer(response), name, asked);
    }
    ldns_rdf_deep_free(name);
    return response != NULL && format(response, out);
}

/* dnsmasq has the instances only in the domain. A single name that is not found there may be one of another server. */
static bool answer_forward(const struct asker *asker, const ldns_pkt *query, enum name_kind kind, const char *name,
                           int type, struct message *message)
{
    char label[LABEL_BYTES];
    if (!ask_for_label(query, nics_find_label(asker, name, label) ? label : UNUSED_LABEL, type, message)) {
        return false;
    }
    if (kind == NAME_SINGLE && *settings.domain != '\0' && LDNS_RCODE_WIRE(message->bytes) != LDNS_RCODE_NOERROR) {
        return format(query, message) && exchange(type, message);
    }
    return true;
}

/* Turns the label in a PTR record into a name. Returns false if the asker may not know it. */
static bool translate_pointer(const struct asker *asker, ldns_rr *record)
{
    char label[LABEL_BYTES], name[LABEL_BYTES];
    if (ldns_rr_get_type(record) != LDNS_RR_TYPE_PTR || ldns_rr_rd_count(record) != 1) {
        return true;
    }
    const enum name_kind kind = classify(ldns_rr_rdf(record, 0), label);
    if (kind != (*settings.domain != '\0' ? NAME_IN_DOMAIN : NAME_SINGLE)) {
        return true;
    }
    ldns_rdf *target = nics_find_name(asker, label, name) ? qualify(name, settings.domain) : NULL;
    if (target != NULL) {
        ldns_dname2canonical(target);
        ldns_rdf_deep_free(ldns_rr_set_rdf(record, target, 0));
    }
    return target != NULL;
}

static bool answer_reverse(const struct asker *asker, int type, struct message *message)
{
    AUTO(free_packet) ldns_pkt *response = exchange(type, message) ? parse(message) : NULL;
    if (response == NULL) {
        return false;
    }
    ldns_rr_list *records = ldns_pkt_answer(response);
    const size_t count = ldns_rr_list_rr_count(records);
    size_t kept = 0;
    for (size_t i = 0; i < count; i++) {
        ldns_rr *record = ldns_rr_list_rr(records, i);
        if (translate_pointer(asker, record)) {
            ldns_rr_list_set_rr(records, record, kept++);
        } else {
            ldns_rr_free(record);
        }
    }
    ldns_rr_list_set_rr_count(records, kept);
    ldns_pkt_set_ancount(response, (uint16_t)kept);
    if (kept == 0 && count > 0) {
        ldns_pkt_set_rcode(response, LDNS_RCODE_NXDOMAIN);
    }
    return format(response, message);
}

bool answer_query(const union endpoint *source, int type, struct message *message)
{
    AUTO(free_packet) ldns_pkt *query = parse(message);
    char name[LABEL_BYTES];
    struct asker asker;
    if (query == NULL || ldns_pkt_qr(query)) {
        return false;
    }
    const ldns_rr *question = ldns_rr_list_rr(ldns_pkt_question(query), 0);
    const enum name_kind kind = classify(ldns_rr_owner(question), name);
    const ldns_rr_type wanted = ldns_rr_get_type(question);
    const bool wants_address = wanted == LDNS_RR_TYPE_A || wanted == LDNS_RR_TYPE_AAAA || wanted == LDNS_RR_TYPE_ANY;
    /* A single name may also be a top-level domain. No instance's name begins with an underscore. */
    if (kind == NAME_OTHER || (kind == NAME_SINGLE && (!wants_address || name[0] == '_'))) {
        return exchange(type, message);
    }
    if (!asker_identify(source, &asker)) {
        return false;
    }
    return kind == NAME_REVERSE ? answer_reverse(&asker, type, message)
                                : answer_forward(&asker, query, kind, name, type, message);
}
