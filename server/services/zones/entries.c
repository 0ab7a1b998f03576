/* See entries.h. */
#include "entries.h"

#include "ldns_guards.h"
#include "selection.h"
#include "server/model/networks/zone_keys.h"
#include "server/services/nameserver/wire.h"
#include "zones.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

enum {
    ENTRIES_MAX = 256,
    VALUE_BYTES_MAX = 8192,
    STRING_BYTES_MAX = 255, /* of one string in a TXT record */
    DATA_BYTES_MAX = DNS_RECORD_BYTES_MAX - DNS_NAME_BYTES_MAX - DNS_FIELDS_BYTES,
    WIRE_BYTES_MAX = 60000, /* a name server must be able to send all entries of a name in one message */
    FIRST_QUERY_TYPE = 128, /* the types from here to 255 exist only in queries */
    LAST_QUERY_TYPE = 255,
};

typedef Covey__V1__NetworkZoneRecordEntry Entry;

static int parse_type(const char *text, uint16_t *out, struct error *err)
{
    int64_t number = 0;
    if (strncasecmp(text, "TYPE", 4) != 0) {
        number = ldns_get_rr_type_by_name(text);
    } else if (!isdigit((unsigned char)text[4]) || parse_i64(text + 4, 1, UINT16_MAX, &number) != 0) {
        number = 0;
    }
    if (number == 0 || number == LDNS_RR_TYPE_OPT || (number >= FIRST_QUERY_TYPE && number <= LAST_QUERY_TYPE)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the type is not a DNS record type");
    }
    if (number == LDNS_RR_TYPE_SOA) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the SOA record is generated");
    }
    *out = (uint16_t)number;
    return STATUS_OK;
}

/* The end of the field that starts at `text`, or NULL if it has an open quote or zone file syntax. */
static const char *field_end(const char *text)
{
    bool quoted = false;
    for (; *text != '\0' && (quoted || *text != ' '); text++) {
        if (*text == '\\' && text[1] != '\0') {
            text++;
        } else if (*text == '"') {
            quoted = !quoted;
        } else if (!quoted && strchr(";()", *text) != NULL) {
            return NULL;
        }
    }
    return quoted ? NULL : text;
}

static const char *skip_spaces(const char *text)
{
    return text + strspn(text, " ");
}

static int check_text(uint16_t type, const char *value, struct error *err)
{
    if (*skip_spaces(value) == '\0' || strlen(value) > VALUE_BYTES_MAX || !str_plain(value)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the value must be one line of 1 to %d bytes", VALUE_BYTES_MAX);
    }
    const ldns_rr_descriptor *descriptor = ldns_rr_descript(type);
    const bool known = descriptor->_type == type && descriptor->_name != NULL && !str_prefix(descriptor->_name, "TYPE");
    /* Raw data of a known type could be malformed, and a secondary server would then reject the whole zone. */
    if (known == str_prefix(skip_spaces(value), "\\# ") || (known && strstr(value, "\\#") != NULL)) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the form \"\\# LENGTH HEX\" is for types without a name only");
    }
    for (const char *field = skip_spaces(value); *field != '\0'; field = skip_spaces(field)) {
        field = field_end(field);
        if (field == NULL) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "quotes must be closed, and ; ( ) must be within quotes");
        }
    }
    return STATUS_OK;
}

/* The length of the text that stands for one byte: a character, \X or \DDD. */
static size_t character_length(const char *text)
{
    if (text[0] != '\\' || text[1] == '\0') {
        return 1;
    }
    return isdigit((unsigned char)text[1]) && isdigit((unsigned char)text[2]) && isdigit((unsigned char)text[3]) ? 4
                                                                                                                 : 2;
}

/* Appends a field of a TXT value. A longer one than DNS allows becomes several strings, which readers join again. */
static void put_text_field(const char *field, const char *end, struct buf *out)
{
    const bool quoted = *field == '"';
    size_t bytes = 0;
    for (const char *at = field; at < end; at += character_length(at)) {
        if (*at != '"' && bytes++ == STRING_BYTES_MAX) {
            buf_printf(out, "%s", quoted ? "\" \"" : " ");
            bytes = 1;
        }
        buf_add(out, at, character_length(at));
    }
}

/* Appends the value as ldns is to parse it. It must have passed check_text(). */
static void put_value(uint16_t type, const char *value, struct buf *out)
{
    if (type != LDNS_RR_TYPE_TXT && type != LDNS_RR_TYPE_SPF) {
        buf_printf(out, " %s", skip_spaces(value));
        return;
    }
    for (const char *field = skip_spaces(value); *field != '\0'; field = skip_spaces(field_end(field))) {
        buf_printf(out, " ");
        put_text_field(field, field_end(field), out);
    }
}

static int check_number(const char *field, size_t size, struct error *err)
{
    const unsigned long long max = (1ULL << (8 * size)) - 1;
    char *end = NULL;
    if (!isdigit((unsigned char)*field) || strtoull(field, &end, 10) > max || (*end != ' ' && *end != '\0')) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "\"%.*s\" is not a number from 0 to %llu",
                         (int)strcspn(field, " "), field, max);
    }
    return STATUS_OK;
}

/* ldns lets numbers overflow, so the text is compared with what it has parsed. The
 * comparison ends at the first part that may span several fields, such as a key in base64. */
static int check_fields(const ldns_rr *parsed, const char *value, struct error *err)
{
    const char *field = skip_spaces(value);
    for (size_t i = 0; i < ldns_rr_rd_count(parsed); i++) {
        const ldns_rdf *part = ldns_rr_rdf(parsed, i);
        const ldns_rdf_type type = ldns_rdf_get_type(part);
        const bool number = type == LDNS_RDF_TYPE_INT8 || type == LDNS_RDF_TYPE_INT16 || type == LDNS_RDF_TYPE_INT32;
        if (!number && type != LDNS_RDF_TYPE_DNAME && type != LDNS_RDF_TYPE_A && type != LDNS_RDF_TYPE_AAAA &&
            type != LDNS_RDF_TYPE_STR && type != LDNS_RDF_TYPE_LONG_STR && type != LDNS_RDF_TYPE_TAG) {
            return STATUS_OK;
        }
        if (number && check_number(field, ldns_rdf_size(part), err) != STATUS_OK) {
            return (int)err->code;
        }
        if (type == LDNS_RDF_TYPE_DNAME && *field == '@') {
            return error_set(err, STATUS_INVALID_ARGUMENT, "names must be fully qualified");
        }
        field = skip_spaces(field_end(field));
    }
    return STATUS_OK;
}

static int put_parsed(const struct dns_name *owner, const ldns_rr *parsed, uint32_t ttl, struct buf *wire,
                      struct error *err)
{
    struct buf data = {0};
    for (size_t i = 0; i < ldns_rr_rd_count(parsed); i++) {
        buf_add(&data, ldns_rdf_data(ldns_rr_rdf(parsed, i)), ldns_rdf_size(ldns_rr_rdf(parsed, i)));
    }
    const bool fits = data.len <= DATA_BYTES_MAX;
    if (fits) {
        dns_put_record(wire, owner, (uint16_t)ldns_rr_get_type(parsed), ttl, data.len > 0 ? data.data : "", data.len);
    }
    buf_free(&data);
    return fits ? STATUS_OK : error_set(err, STATUS_INVALID_ARGUMENT, "the data exceeds %d bytes", DATA_BYTES_MAX);
}

static int encode_value(const struct dns_name *owner, uint16_t type, const Entry *entry, struct buf *wire,
                        struct error *err)
{
    if (check_text(type, entry->value, err) != STATUS_OK ||
        guard_entry_text(type, skip_spaces(entry->value), err) != STATUS_OK) {
        return (int)err->code;
    }
    ldns_rr *parsed = NULL;
    struct buf line = {0};
    buf_printf(&line, ". 0 IN TYPE%u", type);
    put_value(type, entry->value, &line);
    const ldns_status verdict = ldns_rr_new_frm_str(&parsed, line.data, 0, NULL, NULL);
    buf_free(&line);
    if (verdict != LDNS_STATUS_OK) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the value does not suit the type");
    }
    int status = check_fields(parsed, entry->value, err);
    if (status == STATUS_OK) {
        status = guard_parsed_entry(parsed, err);
    }
    if (status == STATUS_OK) {
        status = put_parsed(owner, parsed, entry->ttl != 0 ? (uint32_t)entry->ttl : ZONE_DEFAULT_TTL_S, wire, err);
    }
    ldns_rr_free(parsed);
    return status;
}

/* The error names the field of the entry that is wrong. */
static int encode_entry(const struct dns_name *owner, const Entry *entry, struct buf *wire, struct error *err)
{
    uint16_t type = 0;
    if (parse_type(entry->type, &type, err) != STATUS_OK || guard_entry_type(type, err) != STATUS_OK) {
        return error_prefix(err, "Invalid type \"%.20s\"", entry->type);
    }
    if (entry->ttl > INT32_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The ttl must be at most %d", INT32_MAX);
    }
    if (encode_value(owner, type, entry, wire, err) != STATUS_OK) {
        return error_prefix(err, "Invalid value \"%.100s\" for type \"%.20s\"", entry->value, entry->type);
    }
    return STATUS_OK;
}

/* Checks the entry that starts at `start` against those before it. */
static int check_beside(const Covey__V1__NetworkZoneRecord *record, const Entry *entry, const struct buf *wire,
                        size_t start, struct error *err)
{
    struct dns_record added;
    struct dns_record other;
    size_t position = start;
    covey_assert(dns_record_next(wire->data, wire->len, &position, &added));
    for (position = 0; dns_record_next(wire->data, start, &position, &other);) {
        if (dns_record_compare(&added, &other) == 0) {
            return error_set(err, STATUS_INVALID_ARGUMENT, "Duplicate record for type \"%s\" and value \"%.100s\"",
                             entry->type, entry->value);
        }
    }
    if (added.type == LDNS_RR_TYPE_CNAME && (record->n_entries > 1 || str_eq(record->name, "@"))) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "Invalid type: a CNAME must be the only entry of its name, and cannot be at \"@\"");
    }
    if (wire->len > WIRE_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The entries of a record may take at most %d bytes",
                         WIRE_BYTES_MAX);
    }
    return STATUS_OK;
}

static int check_selected(const char *zone, const struct buf *wire, struct error *err)
{
    struct dns_name origin;
    struct buf selected = {0};
    struct zone_omissions omissions;
    covey_assert(dns_name_parse(zone, &origin));
    zone_records_select(&origin, wire, &selected, &omissions);
    buf_free(&selected);
    if (omissions.count > 0) {
        return error_invalid(err, "entries",
                             "Bad zone record entry: %s, or secondary servers would refuse the whole zone",
                             omissions.rule);
    }
    return STATUS_OK;
}

int zone_record_encode(const char *zone, const Covey__V1__NetworkZoneRecord *record, struct buf *wire,
                       struct error *err)
{
    if (zone_record_name_check(zone, record->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (record->n_entries > ENTRIES_MAX) {
        return error_invalid(err, "entries", "A record has at most %d entries", ENTRIES_MAX);
    }
    struct dns_name owner;
    char *name = str_eq(record->name, "@") ? xstrdup(zone) : xasprintf("%s.%s", record->name, zone);
    covey_assert(dns_name_parse(name, &owner));
    free(name);
    for (size_t i = 0; i < record->n_entries; i++) {
        const Entry *entry = record->entries[i];
        const size_t start = wire->len;
        if (encode_entry(&owner, entry, wire, err) != STATUS_OK ||
            check_beside(record, entry, wire, start, err) != STATUS_OK) {
            error_prefix(err, "Bad zone record entry %zu", i);
            return error_field(err, "entries[%zu]", i);
        }
    }
    return check_selected(zone, wire, err);
}
