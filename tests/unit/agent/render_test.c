/* The template language: what images write, what is refused, and its limits. */
#include "server/lib/templates/render.h"
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

static json_t *variables;

static int set_up(void **state)
{
    variables = json_loads(
        "{\"container\":{\"name\":\"web1\",\"privileged\":\"false\"},\"trigger\":\"create\",\"path\":\"/etc/x\","
        "\"config\":{\"user.a\":\"one\\n\",\"user.empty\":\"\",\"user.n\":\"7\"},"
        "\"properties\":{\"default\":\"#cloud-config\\n{}\\n\"},\"list\":[\"b\",\"a\"],\"none\":[]}",
        0, NULL);
    return variables ? 0 : -1;
}

static int tear_down(void **state)
{
    json_decref(variables);
    return 0;
}

static void good(const char *text, const char *expected)
{
    struct buf out = {0};
    struct error err = ERROR_INIT;
    if (template_render(text, strlen(text), variables, &out, &err) != STATUS_OK) {
        fail_msg("%s: %s", text, err.text);
    }
    char *made = buf_take(&out);
    if (strcmp(made, expected) != 0) {
        fail_msg("%s: \"%s\", not \"%s\"", text, made, expected);
    }
    free(made);
}

static void bad(const char *text, const char *expected)
{
    struct buf out = {0};
    struct error err = ERROR_INIT;
    assert_int_equal(template_render(text, strlen(text), variables, &out, &err), STATUS_INVALID_ARGUMENT);
    if (strstr(err.text, expected) == NULL) {
        fail_msg("%.100s: \"%s\" lacks \"%s\"", text, err.text, expected);
    }
    assert_int_equal(out.len, 0);
    buf_free(&out);
}

static void what_images_write(void **state)
{
    good("", "");
    good("127.0.1.1 {{ container.name }}\n", "127.0.1.1 web1\n");
    good("{{container.name}}{# who #}.", "web1.");
    good(
        "{{ config_get(\"user.a\", \"x\") }}|{{ config_get('user.b', \"x\") }}|{{ config_get(\"user.empty\", \"x\") }}",
        "one|x|");
    good("{{ config_get(\"user.user-data\", properties.default) }}", "#cloud-config\n{}\n");
    good("{% if config_get(\"user.b\", \"\") == \"\" %}dhcp{% else %}static{% endif %}", "dhcp");
    good("{% if trigger == \"copy\" %}a{% elif trigger == 'create' %}b{% else %}c{% endif %}", "b");
    good("{% if trigger == \"copy\" %}{% if 1 %}a{% else %}b{% endif %}{% else %}{% if 0 %}c{% else %}d{% endif %}{% "
         "endif %}",
         "d");
    good("{% autoescape off %}<{{ path }}>{% endautoescape %}", "</etc/x>");
    good("{% for key, value in config %}{{ key }}={{ value|cut:\"\n\" }};{% endfor %}",
         "user.a=one;user.empty=;user.n=7;");
    good(
        "{% for x in list %}{{ forloop.Counter }}{{ x }}{% if not forloop.Last %},{% endif %}{% empty %}no{% endfor %}",
        "1b,2a");
    good("{% for x in none %}{{ x }}{% empty %}no{% endfor %}{{ x }}", "no");
    good("a  {%- if true -%}  b  {%- endif %} c", "ab c");
    good("{% comment %}{% nonsense %}{{ ( }}{% endcomment %}x", "x");
    good("{% set a = \"1\" %}{{ a }}{{ a|add:\"2\" }}", "112");
}

static void expressions(void **state)
{
    good("{{ 1 + 2 * 3 - 4 }} {{ -1 }} {{ (1 + 2) * 3 }}", "3 -1 9");
    good("{{ true and not false }} {{ 1 > 2 || 2 >= 2 }} {{ \"7\" < 8 }}", "True True True");
    good("{{ \"we\" in container.name }} {{ \"name\" in container }} {{ \"c\" in list }}", "True True False");
    good("{{ nothing }}{{ nothing.at.all }}{{ list.0 }}{{ config[\"user.n\"] }}", "b7");
    good("{{ nothing|default:\"d\" }} {{ \"Ab\"|lower }} {{ \"ab\"|upper }} {{ \"ab\"|capfirst }} {{ list|length }}",
         "d ab AB Ab 2");
    good("{{ \"a,b,c\"|split:\",\"|join:\"-\" }} {{ \"äb\"|first }}{{ \"aö\"|last }}", "a-b-c äö");
    good("{{ \"q\\\"\\\\\" }}", "q\"\\");
}

static void refused(void **state)
{
    bad("a\n{{ container.name", "line 2: a tag or variable is not closed");
    bad("{{ \"x }}", "no closing \"");
    bad("{% if 1 %}x", "a block is not closed");
    bad("{% endif %}", "the tag \"endif\" is not supported");
    bad("{% include \"/etc/shadow\" %}", "the tag \"include\" is not supported");
    bad("{{ a b }}", "\"}}\" expected, not \"b\"");
    bad("{{ system(\"x\") }}", "the function \"system\" is not supported");
    bad("{{ config_get(\"a\") }}", "config_get takes two arguments");
    bad("{{ 1|nonsense }}", "the filter \"nonsense\" is not supported");
    bad("{{ 1|default }}", "takes an argument");
    bad("{{ 99999999999999999999 }}", "too large");
    bad("{# x", "a comment is not closed");
    bad("\xff", "not valid UTF-8");
}

/* Builds a template from `head`, repetitions of `part`, and `tail`. */
static void bad_repeated(const char *head, const char *part, unsigned count, const char *tail, const char *expected)
{
    struct buf text = {0};
    buf_puts(&text, head);
    for (unsigned i = 0; i < count; i++) {
        buf_puts(&text, part);
    }
    buf_puts(&text, tail);
    bad(text.data, expected);
    buf_free(&text);
}

static void limits(void **state)
{
    bad_repeated("{{ ", "(", 200000, " }}", "nested deeper");
    bad_repeated("{{ 1", " or 1", 100000, " }}", "nested deeper");
    bad_repeated("", "{% if 1 %}", 50000, "", "nested deeper");
    bad_repeated("{% set a = \"0123456789\" %}", "{% set a = a|add:a %}", 64, "{{ a }}", "is larger than");
    bad_repeated("{% set l = \"a,a,a,a,a,a,a,a,a,a\"|split:\",\" %}", "{% for x in l %}", 10, "",
                 "a block is not closed");
    struct buf text = {0};
    buf_puts(&text, "{% set l = \"a,a,a,a,a,a,a,a,a,a\"|split:\",\" %}");
    for (int i = 0; i < 20; i++) {
        buf_puts(&text, i < 10 ? "{% for x in l %}" : "{% endfor %}");
    }
    bad(text.data, "more than");
    buf_free(&text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(what_images_write), cmocka_unit_test(expressions),
                                       cmocka_unit_test(refused), cmocka_unit_test(limits)};
    return cmocka_run_group_tests(tests, set_up, tear_down);
}
