/* The template language of images: the part of pongo2's that they use. Pure; any thread.
 *
 *   {{ container.name }}  {{ config_get("user.x", "default") }}  {{ properties.key|default:"none"|upper }}
 *   {# comment #}
 *   {% if a == "x" and not b %} … {% elif c in d %} … {% else %} … {% endif %}
 *   {% for item in list %} … {% empty %} … {% endfor %}   {% for key, value in map %}
 *   (with forloop.Counter, .First, .Last)
 *   {% set x = … %}   {%- and -%} strip the adjacent white space   {% comment %} … {% endcomment %}
 *   {% autoescape off %} … {% endautoescape %}: nothing is ever escaped
 *
 * Operators: == != <> < > <= >= in and or not && || ! + - * ( ). An undefined name is empty. */
#ifndef COVEY_SERVER_TEMPLATES_RENDER_H
#define COVEY_SERVER_TEMPLATES_RENDER_H

#include "proto/core/core.h"
#include <jansson.h>

enum {
    RENDER_TEXT_BYTES_MAX = 1 << 20,
    RENDER_OUTPUT_BYTES_MAX = 4 << 20, /* for one template; enough for several of the largest configuration values */
    RENDER_STEPS_MAX = 1000000,        /* tokens read, counting every iteration of a loop */
    RENDER_STEP_BYTES = 64,            /* this much text costs one more step */
    RENDER_DEPTH_MAX = 100,            /* nesting of blocks, brackets and operators */
};

/* Appends the result to `out`. `variables` is an object, whose "config" config_get(KEY, DEFAULT) reads. An
 * INVALID_ARGUMENT error names the line and the rule, and `out` may then hold a partial result. */
int template_render(const char *text, size_t len, const json_t *variables, struct buf *out, struct error *err);

#endif
