/* Image templates at instance start: when they are applied, who owns the files, and that symbolic links cannot escape
 * the root. */
#include "world.h"

#include <stdcountof.h>

static const char *volume(const char *name)
{
    return arena_printf(&w.arena, "%s/storage-pools/default/containers/%s", w.dir, name);
}

/* Made from the test image, with these metadata and one template "t". */
static Spec *instance(const char *name, bool privileged, const char *metadata, const char *template)
{
    Spec *spec = spec_of("default", name);
    spec->architecture = (char *)(uintptr_t) "x86_64";
    if (privileged) {
        spec_config(spec, "security.privileged", "true");
    }
    spec_config(spec, "user.a", "one\n");
    OK(create(spec, w.image));
    shell(arena_printf(&w.arena, "mkdir -p %s/templates", volume(name)));
    OK(file_write_atomic(arena_printf(&w.arena, "%s/metadata.yaml", volume(name)), metadata, strlen(metadata), 0644,
                         &w.err));
    OK(file_write_atomic(arena_printf(&w.arena, "%s/templates/t", volume(name)), template, strlen(template), 0644,
                         &w.err));
    return spec;
}

static void starts(Spec *spec)
{
    char uuid[37];
    uuid_new(uuid);
    spec->operation = arena_strdup(&w.arena, uuid);
    OK(start(spec, NULL));
    OK(stop(spec, true, -1));
}

/* `path` in the container's root, "" when it is not there. */
static const char *content(const char *name, const char *path)
{
    struct buf text = {0};
    file_read(arena_printf(&w.arena, "%s/rootfs/%s", volume(name), path), 10000, &text, ERROR_IGNORED);
    const char *copy = arena_strdup(&w.arena, text.data ? text.data : "");
    buf_free(&text);
    return copy;
}

static const char all_triggers[] = "templates:\n"
                                   "  /made/by/create: {when: [create], template: t, properties: {p: q}}\n"
                                   "  /made/by/start: {when: [start, create], template: t}\n"
                                   "  /made/once: {when: [create, start], create_only: true, template: t}\n"
                                   "  /made/by/copy: {when: [copy], template: t}\n";
static const char tells_all[] =
    "{{ trigger }} {{ path }} {{ container.name }} {{ instance.architecture }} {{ container.privileged }} "
    "{{ config_get('user.a', '') }}{{ properties.p }} {{ devices.root.pool }}";

static void check_triggers(const char *name, bool privileged)
{
    Spec *spec = instance(name, privileged, all_triggers, tells_all);
    const char *truth = privileged ? "true" : "false";
    spec_config(spec, "volatile.apply_template", "create");
    ProtobufCMessage *response = NULL;
    OK(world_call("StartInstance", &spec->base, &response));
    const Covey__Internal__V1__StartInstanceResponse *started = (const void *)response;
    bool used_up = false;
    for (size_t i = 0; i < started->n_volatile_; i++) {
        used_up = used_up ||
                  (str_eq(started->volatile_[i]->key, "volatile.apply_template") && !*started->volatile_[i]->value);
    }
    assert_true(used_up);
    OK(stop(spec, true, -1));
    assert_string_equal(content(name, "made/by/create"),
                        arena_printf(&w.arena, "create /made/by/create %s x86_64 %s oneq default", name, truth));
    assert_string_equal(content(name, "made/by/start"),
                        arena_printf(&w.arena, "start /made/by/start %s x86_64 %s one default", name, truth));
    assert_string_equal(content(name, "made/once"),
                        arena_printf(&w.arena, "create /made/once %s x86_64 %s one default", name, truth));
    assert_string_equal(content(name, "made/by/copy"), "");
    struct stat root, st;
    assert_int_equal(stat(arena_printf(&w.arena, "%s/rootfs", volume(name)), &root), 0);
    assert_true(privileged == (root.st_uid == 0));
    static const char *const made[] = {"made", "made/by", "made/by/create"};
    for (size_t i = 0; i < countof(made); i++) {
        assert_int_equal(lstat(arena_printf(&w.arena, "%s/rootfs/%s", volume(name), made[i]), &st), 0);
        assert_int_equal(st.st_uid, root.st_uid);
        assert_int_equal(st.st_gid, root.st_gid);
        assert_int_equal(st.st_mode & 07777, i < 2 ? 0755 : 0644);
    }
    OK(world_call("DeleteInstance", &spec->base, NULL));
}

static void test_triggers(void **state)
{
    NEEDS_ROOT();
    check_triggers("t1", false);
    check_triggers("t2", true);
}

static void test_links(void **state)
{
    NEEDS_ROOT();
    static const char metadata[] = "templates:\n"
                                   "  /etc/victim: {when: [start], template: t}\n"
                                   "  /out/victim: {when: [start], template: t}\n"
                                   "  /../../up: {when: [start], template: t}\n";
    const char *outside = arena_printf(&w.arena, "%s/outside", w.dir);
    OK(dir_make(outside, 0777, &w.err));
    OK(file_write_atomic(arena_printf(&w.arena, "%s/victim", outside), "safe", 4, 0666, &w.err));
    Spec *spec = instance("t3", true, metadata, "evil");
    shell(arena_printf(
        &w.arena, "cd %s/rootfs && mkdir -p .%s && ln -s %s/victim etc/victim && ln -s ../../../../../../../..%s out",
        volume("t3"), outside, outside, outside));
    starts(spec);
    struct buf text = {0};
    OK(file_read(arena_printf(&w.arena, "%s/victim", outside), 100, &text, &w.err));
    assert_string_equal(text.data, "safe");
    buf_free(&text);
    assert_string_equal(content("t3", arena_printf(&w.arena, "%s/victim", outside)),
                        "evil"); /* where the container sees it */
    assert_string_equal(content("t3", "up"), "evil");
    OK(world_call("DeleteInstance", &spec->base, NULL));
}

/* Nothing is written when one of them fails, and the start says which. */
static void test_refused(void **state)
{
    NEEDS_ROOT();
    static const struct {
        const char *second, *template, *why;
    } cases[] = {
        {"/b: {when: [start], template: none}", "x",
         "Failed to apply the template of \"/b\": Failed to open the template file \"none\""},
        {"/b: {when: [start], template: ../metadata.yaml}", "x", "outside the templates directory"},
        {"/etc: {when: [start], template: t}", "x",
         "Failed to apply the template of \"/etc\": it exists and is not a regular file"},
        {"/pipe: {when: [start], template: t}", "x", "it exists and is not a regular file"},
        {"/b: {when: [start], template: t}", "a\n{% if 1 %}", "t: line 2: a block is not closed"},
        {"/b: 7", "x", "template \"/b\" is not a map"},
    };
    for (size_t i = 0; i < countof(cases); i++) {
        const char *metadata =
            arena_printf(&w.arena, "templates:\n  /a: {when: [start], template: a}\n  %s\n", cases[i].second);
        Spec *spec = instance("t4", false, metadata, cases[i].template);
        shell(arena_printf(&w.arena, "cd %s && echo a >templates/a && mkfifo rootfs/pipe", volume("t4")));
        w.err = (struct error)ERROR_INIT;
        if (start(spec, NULL) == STATUS_OK || !strstr(w.err.text, cases[i].why)) {
            fail_msg("case %zu: \"%s\" lacks \"%s\"", i, w.err.text, cases[i].why);
        }
        assert_string_equal(content("t4", "a"), "");
        OK(world_call("DeleteInstance", &spec->base, NULL));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_triggers), cmocka_unit_test(test_links),
                                       cmocka_unit_test(test_refused)};
    return cmocka_run_group_tests(tests, world_setup, world_teardown);
}
