/* The template language of images: the part of pongo2's that they use. Pure; any thread.
 *
 *   {{ container.name }}  {{ config_get("user.x", "default") }}  {{ properties.key|default:"none"|upper }}  {# comment #}
 *   {% if a == "x" and not b %} … {% elif c in d %} … {% else %} … {% endif %}
 *   {% for item in list %} … {% empty %} … {% endfor %}   {% for key, value in map %}   (forloop.Counter, .First, .Last)
 *   {% set x = … %}   {%- and -%} take the white space beside them away   {% comment %} … {% endcomment %}
 *   {% autoescape off %} … {% endautoescape %}: nothing is ever escaped
 *
 * Operators: == != <> < > <= >= in and or not && || ! + - * ( ). What is not defined is empty. */
#ifndef COVEY_SERVER_TEMPLATES_RENDER_H
#define COVEY_SERVER_TEMPLATES_RENDER_H

#include "proto/core/core.h"
#include <jansson.h>

enum {
    RENDER_TEXT_BYTES_MAX = 1 << 20,
    RENDER_OUTPUT_BYTES_MAX = 4 << 20, /* of one template: several of the largest configuration values */
    RENDER_STEPS_MAX = 1000000,        /* tokens that are looked at, in loops again and again */
    RENDER_STEP_BYTES = 64,            /* of text that cost one more step */
    RENDER_DEPTH_MAX = 100,            /* blocks, brackets and operators in each other */
};

/* Adds the result to `out`. `variables`: an object; config_get(KEY, DEFAULT) looks into its "config". INVALID_ARGUMENT names line and rule;
 * `out` may then have a part. */
int template_render(const char *text, size_t len, const json_t *variables, struct buf *out, struct error *err);

#endif
