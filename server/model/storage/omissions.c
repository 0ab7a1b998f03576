/* See omissions.h. */
#include "omissions.h"

#include <stdcountof.h>

static const struct {
    enum omission bit;
    const char *word, *description;
} kinds[] = {
    {OMITTED_LABELS, "security-labels", "the labels of a host's security policy (such as security.selinux)"},
    {OMITTED_ATTRIBUTES, "privileged-attributes",
     "the extended attributes trusted.* and security.* (such as Samba's security.NTACL)"},
    {OMITTED_FLAGS, "file-flags", "flags of chattr (such as +i and +a)"},
    {OMITTED_DEVICES, "device-nodes", "device nodes"},
};

static const char *join_kinds(unsigned omitted, bool describes, struct arena *arena)
{
    const char *text = "";
    for (size_t i = 0; i < countof(kinds); i++) {
        if ((omitted & kinds[i].bit) == 0) {
            continue;
        }
        const char *separator = describes ? ", and " : ",";
        text = arena_printf(arena, "%s%s%s", text, *text != '\0' ? separator : "",
                            describes ? kinds[i].description : kinds[i].word);
    }
    return text;
}

const char *omissions_words(unsigned omitted, struct arena *arena)
{
    return join_kinds(omitted, false, arena);
}

const char *omissions_describe(unsigned omitted, struct arena *arena)
{
    return join_kinds(omitted, true, arena);
}

const char *omissions_explain(const char *subject, unsigned omitted, struct arena *arena)
{
    return arena_printf(arena, "%s has left out %s.", subject, join_kinds(omitted, true, arena));
}
