/* The pure parts of `covey cluster form`: words, proofs, addresses, the preseed and the plan's checks. */
#include "client/cli/admin/form/addresses.h"
#include "client/cli/admin/form/passphrase.h"
#include "client/cli/admin/form/plan.h"
#include "client/cli/admin/form/preseed_file.h"

#include <setjmp.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>
#include <stdcountof.h>

static void words_are_distinct(void **state)
{
    static char words[PASSPHRASE_WORD_COUNT][PASSPHRASE_WORD_SIZE];
    for (unsigned i = 0; i < PASSPHRASE_WORD_COUNT; i++) {
        passphrase_word(i, words[i]);
        assert_int_equal(strlen(words[i]), PASSPHRASE_WORD_SIZE - 1);
        for (unsigned k = 0; k < i; k++)
            assert_string_not_equal(words[i], words[k]);
    }
}

static void proof_covers_every_field(void **state)
{
    uint8_t key[PASSPHRASE_KEY_BYTES], other[PASSPHRASE_KEY_BYTES];
    char proof[PASSPHRASE_PROOF_SIZE];
    struct handshake handshake = {"a", "b", "c", "d", "e", "f"};
    const char **fields[] = {&handshake.joiner_name, &handshake.joiner_nonce, &handshake.joiner_fingerprint,
                             &handshake.first_name,  &handshake.first_nonce,  &handshake.first_fingerprint};
    assert_int_equal(passphrase_key("words", "run", "f", key, ERROR_IGNORED), STATUS_OK);
    passphrase_prove(key, PROVER_JOINER, &handshake, proof);
    assert_true(passphrase_verify(key, PROVER_JOINER, &handshake, proof));
    assert_false(passphrase_verify(key, PROVER_FIRST, &handshake, proof));
    assert_false(passphrase_verify(key, PROVER_JOINER, &handshake, ""));
    assert_false(passphrase_verify(key, PROVER_JOINER, &(struct handshake){"ab", "", "c", "d", "e", "f"}, proof));
    for (size_t i = 0; i < countof(fields); i++) {
        const char *original = *fields[i];
        *fields[i] = "x";
        assert_false(passphrase_verify(key, PROVER_JOINER, &handshake, proof));
        *fields[i] = original;
    }
    assert_int_equal(passphrase_key("words", "another run", "f", other, ERROR_IGNORED), STATUS_OK);
    assert_memory_not_equal(key, other, sizeof key);
}

static void addresses_are_parsed(void **state)
{
    static const char *const valid[][2] = {{"192.0.2.1", "192.0.2.1:7"},
                                           {"192.0.2.1:9", "192.0.2.1:9"},
                                           {"2001:db8:0::1", "[2001:db8::1]:7"},
                                           {"[2001:db8::1]", "[2001:db8::1]:7"},
                                           {"[2001:db8::1]:9", "[2001:db8::1]:9"}};
    static const char *const invalid[] = {"", "host", "192.0.2.1:", "192.0.2.1:0", "192.0.2.1:65536", "[::1", "[::1]9"};
    union ip_address ip;
    struct arena arena;
    arena_init(&arena);
    for (size_t i = 0; i < countof(valid); i++) {
        assert_true(ip_parse(valid[i][0], 7, &ip));
        assert_string_equal(ip_text(&ip, ip_port(&ip), &arena), valid[i][1]);
    }
    for (size_t i = 0; i < countof(invalid); i++)
        assert_false(ip_parse(invalid[i], 7, &ip));
    arena_clear(&arena);
}

static void passphrase_ignores_how_it_was_saved(void **state)
{
    struct arena arena;
    arena_init(&arena);
    assert_string_equal(passphrase_normalize("\xef\xbb\xbf one  two\tthree four five\r\n", &arena, ERROR_IGNORED),
                        "one two three four five");
    assert_string_equal(passphrase_normalize(" Lelu  zifo JILO fiva fina ", &arena, ERROR_IGNORED),
                        "lelu zifo jilo fiva fina");
    assert_string_equal(passphrase_normalize("Keep this Text very safe", &arena, ERROR_IGNORED),
                        "Keep this Text very safe");
    arena_clear(&arena);
}

static json_t *parse_preseed(const char *text, struct error *err)
{
    return form_preseed_parse(text, strlen(text), err);
}

static void preseed_ignores_how_it_was_typed(void **state)
{
    static const char *const spellings[] = {
        "timeout: 5\nhosts:\n- {name: '101', disk: /dev/sdb, wipe: true}\n",
        "\xef\xbb\xbftimeout: 5s\r\nhosts:\r\n- name: '101'\r\n  disk: /dev/sdb\r\n  wipe: true\r\n",
        "---\ntimeout: '5'\nnetwork:\n  # name: net0\nconfig:\nhosts:\n- {name: 101, address: '', disk: /dev/sdb, "
        "wipe: Yes}",
        "{\"timeout\": 5, \"hosts\": [{\"name\": \"101\", \"disk\": \"/dev/sdb\", \"wipe\": \"True\"}]}",
    };
    json_t *expected =
        json_pack("{s:i,s:[{s:s,s:s,s:b}]}", "timeout", 5, "hosts", "name", "101", "disk", "/dev/sdb", "wipe", 1);
    for (size_t i = 0; i < countof(spellings); i++) {
        struct error err = ERROR_INIT;
        json_t *preseed = parse_preseed(spellings[i], &err);
        if (!json_equal(preseed, expected))
            fail_msg("spelling %zu: %s", i, err.text);
        json_decref(preseed);
    }
    json_decref(expected);
}

static void preseed_names_its_mistakes(void **state)
{
    static const char *const cases[][2] = {
        {"- {name: b, wipe: maybe}", "hosts[1].wipe: must be true or false"},
        {"- b", "hosts[1]: must be a map"},
        {"- {name: b, adress: x}", "hosts[1].adress: unknown field; the fields here are name, address, "},
        {"- {name: b, disk: /dev/sdb, storage_config: {source: /srv}}", "hosts[1].disk: cannot be combined"},
        {"- {name: b, storage_config: {size: big}}", "hosts[1].storage_config: Invalid value"},
        {"- {name: b, storage_config: {rsync.bwlimit: 1MB}}", "put it into storage.config"},
        {"storage: {config: {size: 10GiB}}", "put it into the storage_config of the hosts"},
        {"storage: {driver: dir, config: {btrfs.mount_options: x}}", "storage.config: Invalid option"},
        {"storage: {disks: {min_size: 1GiB}}", "storage.disks.path: must be an absolute pattern"},
        {"storage: {disks: {path: /dev/sd*, max_size: large}}", "storage.disks.max_size: must be a size"},
        {"storage: {disks: {path: /dev/sd*, min_size: 2GB, max_size: 1GB}}", "must not exceed max_size"},
        {"storage: {disks: {path: /dev/sd*, wipe: true}}", "storage.disks.wipe: unknown field"},
        {"config: {core.colour: red}", "config: core.colour: unknown key"},
        {"network: {name: a b}", "network.name: "},
        {"network: {config: {overlay.port: 70000}}", "option \"overlay.port\": Invalid value"},
        {"network: {config: {overlay.address: 192.0.2.1}}", "is set for each member"},
        {"network: {config: {bridge.mode: standard}}", "bridge.mode must be overlay"},
        {"network:\n\tname: net0",
         "line 4: found character that cannot start any token (indent with spaces, not tabs)"},
        {"# caf\xe9 au lait", "line 3: invalid trailing UTF-8 octet (the text must be UTF-8)"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        struct error err = ERROR_INIT;
        char *text = xasprintf("hosts:\n- name: a\n%s\n", cases[i][0]);
        if (parse_preseed(text, &err) || !strstr(err.text, cases[i][1]))
            fail_msg("expected \"%s\", got \"%s\"", cases[i][1], err.text);
        free(text);
    }
}

static FormFacts healthy_host(char *name, char *address)
{
    static char *drivers[] = {"dir", "btrfs"};
    FormFacts facts = COVEY__INTERNAL__V1__FORMATION_FACTS__INIT;
    facts.name = name;
    facts.address = address;
    facts.version = "1";
    facts.drivers = drivers;
    facts.n_drivers = 2;
    facts.loop_btrfs = true;
    return facts;
}

/* Checks a plan with a healthy first host and `second`. An empty `problem` expects none. */
static void expect_plan(const FormFacts *second, const char *driver, const char *problem)
{
    const FormFacts first = healthy_host("one", "192.0.2.1:8443");
    struct plan plan = {.hosts = {{&first}, {second}}, .host_count = 2, .pool = "local", .overlay = true};
    plan_check(&plan);
    char *problems = buf_take(&plan.problems);
    assert_string_equal(plan.driver, driver);
    if (*problem ? !strstr(problems, problem) : *problems != '\0')
        fail_msg("expected \"%s\", got \"%s\"", problem, problems);
    free(problems);
}

static void plan_suits_every_host(void **state)
{
    const FormFacts healthy = healthy_host("two", "192.0.2.2:8443");
    FormFacts host = healthy;
    expect_plan(&host, "btrfs", "");
    host.loop_btrfs = false;
    expect_plan(&host, "dir", "");
    host = healthy;
    host.n_drivers = 1;
    expect_plan(&host, "dir", "");
    host.disk = "/dev/sdb";
    expect_plan(&host, "btrfs", "two: the btrfs storage driver is not available");
    host = healthy;
    host.version = "2";
    expect_plan(&host, "btrfs", "two: it runs covey 2, but one runs 1");
    host = healthy_host("two", "[2001:db8::2]:8443");
    expect_plan(&host, "btrfs", "needs one address family");
    host = healthy_host("two", "192.0.2.1:8443");
    expect_plan(&host, "btrfs", "one has the same address");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(words_are_distinct),
        cmocka_unit_test(proof_covers_every_field),
        cmocka_unit_test(addresses_are_parsed),
        cmocka_unit_test(passphrase_ignores_how_it_was_saved),
        cmocka_unit_test(preseed_ignores_how_it_was_typed),
        cmocka_unit_test(preseed_names_its_mistakes),
        cmocka_unit_test(plan_suits_every_host),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
