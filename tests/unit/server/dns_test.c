/* The pure parts of DNS zones: entries, names and keys, queries and their responses. ldns acts as the client, so its
 * TSIG code checks ours. */
#include "server/model/networks/zone_keys.h"
#include "server/services/nameserver/answer.h"
#include "server/services/zones/entries.h"
#include "server/services/zones/selection.h"

#include <arpa/inet.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

struct daemon *the_daemon; /* main.c is not linked */

#define KEY "c2VjcmV0IG9mIHRoZSB0ZXN0"
#define KEY_NAME "z.test_k."
#define PEER "2001:db8::1"
#define NON_PEER "2001:db8::2"

enum { SERIAL = 7, NAMES = 5000 };

static struct zone_set *set;

static int encode(const char *type, const char *value, struct buf *wire, struct error *err)
{
    Covey__V1__NetworkZoneRecordEntry entry = {.type = (char *)type, .value = (char *)value};
    Covey__V1__NetworkZoneRecordEntry *entries[] = {&entry};
    const Covey__V1__NetworkZoneRecord record = {.name = "A", .entries = entries, .n_entries = 1};
    return zone_record_encode("z.test", &record, wire, err);
}

static void entries_keep_their_meaning(void **state)
{
    static const char *const cases[][3] = {
        {"a", "192.0.2.1", "A\t192.0.2.1"},
        {"MX", " 10  mx.example.net ", "MX\t10 mx.example.net."},
        {"TXT", "\"v=DMARC1; p=none (x)\" \"a \\\" b\"", "TXT\t\"v=DMARC1; p=none (x)\" \"a \\\" b\""},
        {"TXT", "$INCLUDE /etc/passwd", "TXT\t\"$INCLUDE\" \"/etc/passwd\""},
        {"SRV", "0 5 65535 a.test.", "SRV\t0 5 65535 a.test."},
        {"CAA", "0 issue \"ca.test\"", "CAA\t0 issue \"ca.test\""},
        {"SSHFP", "1 1 00ff", "SSHFP\t1 1 00ff"},
        {"TYPE999", "\\# 2 00ff", "TYPE999\t\\# 2 00ff"},
        {"CERT", "PGP 1 8 AQID", "CERT\tPGP 1 8 AQID"},
        {"CERT", "1 1 8 AQID", "CERT\tPKIX 1 8 AQID"},
        {"HTTPS", "1 . ipv6hint=0000:0000:0000:0000:0000:0000:192.168.100.100 port=1",
         "HTTPS\t1 . port=1 ipv6hint=::192.168.100.100"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct buf wire = {0};
        struct error err = ERROR_INIT;
        ldns_rr *parsed = NULL;
        size_t end = 0;
        encode(cases[i][0], cases[i][1], &wire, &err);
        assert_string_equal(err.text, "");
        assert_int_equal(ldns_wire2rr(&parsed, (const uint8_t *)wire.data, wire.len, &end, LDNS_SECTION_ANSWER), 0);
        assert_int_equal(end, wire.len);
        char *text = ldns_rr2str(parsed);
        char *expected = xasprintf("a.z.test.\t300\tIN\t%s\n", cases[i][2]);
        assert_string_equal(text, expected);
        free(expected);
        free(text);
        ldns_rr_free(parsed);
        buf_free(&wire);
    }
}

static void long_text_is_split(void **state)
{
    static const struct {
        const char *before, *unit, *after;
        size_t units, strings[4];
    } cases[] = {
        {"\"", "a", "\"", 255, {255}},           {"\"", "a", "\" b", 256, {255, 1, 1}},
        {"", "a", "", 600, {255, 255, 90}},      {"\"", "\\065", "\"", 300, {255, 45}},
        {"\"x", "\\\"; ", "\"", 100, {255, 46}},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct buf value = {0};
        struct buf wire = {0};
        struct error err = ERROR_INIT;
        buf_printf(&value, "%s", cases[i].before);
        for (size_t k = 0; k < cases[i].units; k++) {
            buf_printf(&value, "%s", cases[i].unit);
        }
        buf_printf(&value, "%s", cases[i].after);
        encode("TXT", value.data, &wire, &err);
        assert_string_equal(err.text, "");
        size_t at = sizeof "\1a\1z\4test" + DNS_FIELDS_BYTES;
        for (const size_t *size = cases[i].strings; *size != 0; at += 1 + *size++) {
            assert_int_equal((uint8_t)wire.data[at], *size);
        }
        assert_int_equal(at, wire.len);
        buf_free(&value);
        buf_free(&wire);
    }
}

/* Earlier versions have stored such records. */
static void records_that_secondaries_refuse_are_left_out(void **state)
{
    static const struct {
        struct {
            const char *name;
            uint16_t type, types, count;
        } given[2];
        size_t omitted;
        const char *name;
    } cases[] = {
        {{{"a.z", LDNS_RR_TYPE_A, 1, 100}, {"a.z", 1000, 99, 1}}, 0, ""},
        {{{"a.z", LDNS_RR_TYPE_A, 1, 120}, {"b.z", LDNS_RR_TYPE_A, 1, 1}}, 20, "a.z"},
        {{{"a.z", 1000, 101, 1}}, 1, "a.z"},
        {{{"a.z", LDNS_RR_TYPE_DNAME, 1, 2}, {"ba.z", LDNS_RR_TYPE_A, 1, 1}}, 1, "a.z"},
        {{{"a.z", LDNS_RR_TYPE_DNAME, 1, 1}, {"c.b.a.z", LDNS_RR_TYPE_A, 1, 2}}, 2, "c.b.a.z"},
        {{{"z", LDNS_RR_TYPE_DNAME, 1, 1}, {"web.z", LDNS_RR_TYPE_A, 1, 1}}, 1, "web.z"},
        {{{"z", LDNS_RR_TYPE_DNAME, 1, 1}, {"z", LDNS_RR_TYPE_NS, 1, 1}}, 0, ""},
        {{{"a.z", LDNS_RR_TYPE_DNAME, 1, 1}, {"a.z", LDNS_RR_TYPE_NS, 1, 1}}, 1, "a.z"},
        {{{"*.z", LDNS_RR_TYPE_NS, 1, 1}, {"*.z", LDNS_RR_TYPE_A, 1, 1}}, 1, "*.z"},
        {{{"z", LDNS_RR_TYPE_DS, 1, 1}, {"a.z", LDNS_RR_TYPE_DS, 1, 1}}, 1, "z"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct buf records = {0};
        struct buf selected = {0};
        struct dns_name name;
        size_t total = 0;
        for (size_t k = 0; k < 2 && cases[i].given[k].name != NULL; k++) {
            assert_true(dns_name_parse(cases[i].given[k].name, &name));
            for (uint32_t n = 0; n < (uint32_t)cases[i].given[k].types * cases[i].given[k].count; n++, total++) {
                const uint16_t type = (uint16_t)(cases[i].given[k].type + n % cases[i].given[k].types);
                dns_put_record(&records, &name, type, 1, &n, sizeof n);
            }
        }
        struct zone_omissions omissions;
        struct dns_record record;
        assert_true(dns_name_parse("z", &name));
        zone_records_select(&name, &records, &selected, &omissions);
        for (size_t at = 0; dns_record_next(selected.data, selected.len, &at, &record);) {
            total--;
        }
        assert_int_equal(total, cases[i].omitted);
        assert_int_equal(omissions.count, cases[i].omitted);
        assert_string_equal(omissions.name, cases[i].name);
        buf_free(&records);
        buf_free(&selected);
    }
}

static void assert_says(const struct error *err, const char *part)
{
    if (err->code != STATUS_INVALID_ARGUMENT || strstr(err->text, part) == NULL) {
        fail_msg("expected \"%s\", got \"%s\"", part, err->text);
    }
}

static void bad_entries_are_refused(void **state)
{
    static const char *const cases[][3] = {
        {"A", "192.0.2.256", "does not suit"},
        {"A", "192.0.2.1 192.0.2.2", "does not suit"},
        {"MX", "10 a.test. b.test.", "does not suit"},
        {"HINFO", "a b c", "does not suit"},
        {"A", "192.0.2.1\nb 1 IN A 192.0.2.2", "one line"},
        {"A", " ", "one line"},
        {"A", "\\# 1 00", "types without a name"},
        {"TYPE999", "00", "types without a name"},
        {"MX", "10", "does not suit"},
        {"MX", "65536 a.test.", "from 0 to 65535"},
        {"MX", "-1 a.test.", "from 0 to 65535"},
        {"CNAME", "@", "fully qualified"},
        {"TXT", "v=DMARC1; p=none", "within quotes"},
        {"TXT", "\"open", "closed"},
        {"SOA", "a. b. 1 1 1 1 1", "generated"},
        {"AXFR", "x", "not a DNS record type"},
        {"OPT", "x", "not a DNS record type"},
        {"TYPE65537", "192.0.2.1", "not a DNS record type"},
        {"A 192.0.2.1", "x", "not a DNS record type"},
        {"", "x", "not a DNS record type"},
        {"NSEC", "b.z.test. A MX", "not supported"},
        {"TYPE50", "1 0 0 - 2t7b4g4vsa5smi47k61mv5bv1a22bojr A", "not supported"},
        {"CSYNC", "1 3 A", "not supported"},
        {"WKS", "192.0.2.1 tcp 25", "not supported"},
        {"IPSECKEY", "1 1 2 192.0.2.1 AQID x", "not supported"},
        {"CERT", "0 1 1 AQID", "certificate type"},
        {"CERT", "65536 1 1 AQID", "certificate type"},
        {"CERT", "-0 1 1 AQID", "certificate type"},
        {"HTTPS", "1 . ipv6hint=::1,0000:0000:0000:0000:0000:0000:192.168.100.1000", "too long"},
        {"SVCB", "1 . key6=\"0000:0000:0000:0000:0000:0000:192.168.100.1000\"", "too long"},
        {"HTTPS", "1 . port=1 alpn=h2 port=2", "only once"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct buf wire = {0};
        struct error err = ERROR_INIT;
        encode(cases[i][0], cases[i][1], &wire, &err);
        assert_says(&err, cases[i][2]);
        buf_free(&wire);
    }
}

static void bad_keys_are_refused_without_their_values(void **state)
{
    static const char *const cases[][3] = {
        {"peers.a.key", KEY "!", "base64"},
        {"peers.a.key", KEY "=", "base64"},
        {"peers.a.key", KEY KEY KEY KEY KEY KEY KEY KEY KEY KEY KEY, "at most 256"},
        {"peers.a.address", KEY, "IP address"},
        {"peers.a.b.key", KEY, "configuration key"},
        {"peers.a.port", KEY, "configuration key"},
        {"peers.a b.key", KEY, "TSIG key name"},
        {"network.nat", KEY, "true or false"},
        {"dns.nameservers", "a.test., b..test", "empty label"},
        {"dns.nameservers", "192.0.2.1", "not by its address"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct error err = ERROR_INIT;
        zone_key_check("z.test", cases[i][0], cases[i][1], &err);
        assert_says(&err, cases[i][2]);
        assert_null(strstr(err.text, KEY));
    }
    assert_true(domain_contains("Z.test", "a.z.TEST"));
    assert_false(domain_contains("z.test", "az.test"));
}

static int create_set(void **state)
{
    Covey__Internal__V1__ZonePeer by_address = {.name = "a", .address = PEER};
    Covey__Internal__V1__ZonePeer by_key = {.name = "k", .key = KEY};
    Covey__Internal__V1__ZonePeer by_both = {.name = "b", .address = "2001:db8::3", .key = KEY};
    Covey__Internal__V1__ZonePeer *peers[] = {&by_address, &by_key, &by_both};
    Covey__Internal__V1__PublishedZone zone = {.name = "z.test", .peers = peers, .n_peers = 3};
    Covey__Internal__V1__PublishedZone *zones[] = {&zone};
    set = zone_set_create(&(Covey__Internal__V1__PublishedZones){.zones = zones, .n_zones = 1});
    const uint8_t soa[2 + DNS_SOA_NUMBER_BYTES] = {[5] = SERIAL};
    struct buf records = {0};
    dns_put_record(&records, &set->zones->name, LDNS_RR_TYPE_SOA, 1, soa, sizeof soa);
    for (uint32_t i = 0; i < NAMES; i++) {
        dns_put_record(&records, &set->zones->name, LDNS_RR_TYPE_A, 1, &i, sizeof i);
    }
    assert_null(zone_data_create("1", (const uint8_t *)records.data, records.len - 1));
    set->zones->data = zone_data_create("1", (const uint8_t *)records.data, records.len);
    buf_free(&records);
    return 0;
}

static int destroy_set(void **state)
{
    zone_set_unref(set);
    return 0;
}

struct exchange {
    const char *from, *key_name, *key, *algorithm;
    ldns_rr_type type;
    uint32_t serial; /* for IXFR */
    bool udp;
    int64_t clock_offset_s;
    /* the expected response */
    ldns_pkt_rcode rcode;
    size_t records;
};

static ldns_pkt *create_query(const struct exchange *given)
{
    ldns_pkt *query = NULL;
    assert_int_equal(ldns_pkt_query_new_frm_str(&query, "Z.test.", given->type, LDNS_RR_CLASS_IN, 0), 0);
    if (given->type == LDNS_RR_TYPE_IXFR) {
        ldns_rr *soa = NULL;
        char *text = xasprintf("z.test. 0 IN SOA . . %u 0 0 0 0", given->serial);
        assert_int_equal(ldns_rr_new_frm_str(&soa, text, 0, NULL, NULL), 0);
        ldns_pkt_push_rr(query, LDNS_SECTION_AUTHORITY, soa);
        free(text);
    }
    if (given->key_name != NULL) {
        assert_int_equal(ldns_pkt_tsig_sign(query, given->key_name, given->key, TSIG_FUDGE_S,
                                            given->algorithm != NULL ? given->algorithm : "hmac-sha256.", NULL),
                         0);
    }
    return query;
}

static void check_exchange(const struct exchange *given)
{
    enum { MAC_FIELD = 3 };
    ldns_pkt *previous = create_query(given);
    uint8_t *wire = NULL;
    size_t size = 0;
    struct dns_query query;
    struct in6_addr from;
    assert_int_equal(ldns_pkt2wire(&wire, previous, &size), 0);
    assert_true(dns_query_parse(wire, size, &query));
    assert_int_equal(inet_pton(AF_INET6, given->from, &from), 1);
    const int64_t now_s = time(NULL) + given->clock_offset_s;
    struct answer answer;
    struct buf message = {0};
    size_t records = 0;
    answer_begin(&answer, &query, set, &from, !given->udp, now_s);
    for (int later = 0; answer_next(&answer, &message, now_s); later = 1) {
        ldns_pkt *response = NULL;
        assert_int_equal(ldns_wire2pkt(&response, (const uint8_t *)message.data, message.len), 0);
        assert_int_equal(ldns_pkt_get_rcode(response), given->rcode);
        records += ldns_pkt_ancount(response);
        if (given->key_name != NULL && given->rcode != LDNS_RCODE_NXDOMAIN) {
            assert_true(ldns_pkt_tsig_verify_next(response, (const uint8_t *)message.data, message.len, given->key_name,
                                                  given->key, ldns_rr_rdf(ldns_pkt_tsig(previous), MAC_FIELD), later));
        }
        ldns_pkt_free(previous);
        previous = response;
    }
    assert_int_equal(records, given->records);
    ldns_pkt_free(previous);
    buf_free(&message);
    free(wire);
}

static void only_peers_get_the_zone(void **state)
{
    static const struct exchange cases[] = {
        {PEER, .type = LDNS_RR_TYPE_SOA, .udp = true, .records = 1},
        {PEER, .type = LDNS_RR_TYPE_AXFR, .records = NAMES + 2},
        {PEER, .type = LDNS_RR_TYPE_AXFR, .udp = true, .rcode = LDNS_RCODE_NOTIMPL},
        {PEER, .type = LDNS_RR_TYPE_A, .rcode = LDNS_RCODE_NOTIMPL},
        {PEER, .type = LDNS_RR_TYPE_IXFR, .serial = SERIAL - 1, .records = NAMES + 2},
        {PEER, .type = LDNS_RR_TYPE_IXFR, .serial = UINT32_MAX, .records = NAMES + 2},
        {PEER, .type = LDNS_RR_TYPE_IXFR, .serial = SERIAL, .records = 1},
        {PEER, .type = LDNS_RR_TYPE_IXFR, .serial = SERIAL - 1, .udp = true, .records = 1},
        {PEER, KEY_NAME, KEY, .type = LDNS_RR_TYPE_SOA, .records = 1},
        {NON_PEER, .type = LDNS_RR_TYPE_AXFR, .rcode = LDNS_RCODE_NXDOMAIN},
        {NON_PEER, KEY_NAME, KEY, .type = LDNS_RR_TYPE_AXFR, .records = NAMES + 2},
        {NON_PEER, KEY_NAME, KEY, "hmac-sha1.", .type = LDNS_RR_TYPE_SOA, .records = 1},
        {NON_PEER, KEY_NAME, KEY, "hmac-md5.sig-alg.reg.int.", .type = LDNS_RR_TYPE_SOA, .records = 1},
        {NON_PEER, KEY_NAME, "d3Jvbmc=", .type = LDNS_RR_TYPE_AXFR, .rcode = LDNS_RCODE_NXDOMAIN},
        {NON_PEER, "z.test_x.", KEY, .type = LDNS_RR_TYPE_AXFR, .rcode = LDNS_RCODE_NXDOMAIN},
        {NON_PEER, "z.test_b.", KEY, .type = LDNS_RR_TYPE_AXFR, .rcode = LDNS_RCODE_NXDOMAIN},
        {"2001:db8::3", "z.test_b.", KEY, .type = LDNS_RR_TYPE_SOA, .records = 1},
        {"2001:db8::3", .type = LDNS_RR_TYPE_SOA, .rcode = LDNS_RCODE_NXDOMAIN},
        {NON_PEER, KEY_NAME, KEY, .type = LDNS_RR_TYPE_AXFR, .clock_offset_s = 3600, .rcode = LDNS_RCODE_NOTAUTH},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        check_exchange(&cases[i]);
    }
}

static bool is_served(const uint8_t *wire, size_t size)
{
    uint8_t *exact = memcpy(xmalloc(size), wire, size); /* so that a sanitizer sees every overrun */
    struct dns_query query;
    struct answer answer = {0};
    if (dns_query_parse(exact, size, &query)) {
        answer_begin(&answer, &query, set, &in6addr_any, true, time(NULL));
    }
    free(exact);
    return answer.data != NULL;
}

static void damaged_queries_are_not_served(void **state)
{
    const struct exchange given = {NON_PEER, KEY_NAME, KEY, .type = LDNS_RR_TYPE_IXFR};
    ldns_pkt *packet = create_query(&given);
    uint8_t *wire = NULL;
    size_t size = 0;
    struct dns_query query;
    assert_int_equal(ldns_pkt2wire(&wire, packet, &size), 0);
    assert_true(is_served(wire, size));
    assert_true(dns_query_parse(wire, size, &query));
    for (size_t cut = 1; cut < size; cut++) {
        assert_false(is_served(wire, cut));
    }
    for (size_t i = 2; i < query.signature.signed_size; i++) { /* a forwarder may change the ID */
        wire[i] ^= 1;
        assert_false(is_served(wire, size));
        wire[i] ^= 1;
    }
    ldns_pkt_free(packet);
    free(wire);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(entries_keep_their_meaning),
        cmocka_unit_test(long_text_is_split),
        cmocka_unit_test(records_that_secondaries_refuse_are_left_out),
        cmocka_unit_test(bad_entries_are_refused),
        cmocka_unit_test(bad_keys_are_refused_without_their_values),
        cmocka_unit_test(only_peers_get_the_zone),
        cmocka_unit_test(damaged_queries_are_not_served),
    };
    return cmocka_run_group_tests(tests, create_set, destroy_set);
}
