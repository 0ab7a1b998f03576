assert_eq("a" "b".upper() if False else "ab", "ab") ### got string literal, want ','
---
assert_eq([" a  b c ".split(), " a  b c ".split(None, 1), "a,b,c".split(",", 1), "a,b,c".rsplit(",", 1)],
          [["a", "b", "c"], ["a", "b c "], ["a", "b,c"], ["a,b", "c"]])
assert_eq([" a  b c ".rsplit(None, 1), " a b ".split(None, 0), " a b ".rsplit(None, 0), "".split(), "".split(",")],
          [[" a  b", "c"], ["a b "], [" a b"], [], [""]])
assert_eq(["abc".replace("", "-"), "abc".replace("", "-", 2), "aaa".replace("a", "b", 0), "é".replace("", "-")],
          ["-a-b-c-", "-a-bc", "aaa", "-é-"])
assert_eq(["  a ".strip(), "xxaxx".strip("x"), "xya".lstrip("yx"), "éaé".strip("é"), "aé€".rstrip("€é")], ["a", "a", "a", "a", "a"])
assert_eq(["abc".removeprefix("a"), "abc".removesuffix("bc"), "abc".removeprefix("b")], ["bc", "a", "abc"])
assert_eq(["aXb".partition("X"), "a.b.c".rpartition(".")], [("a", "X", "b"), ("a.b", ".", "c")])
assert_eq(["banana".count("an"), "abc".count(""), "banana".find("na", 3), "banana".rfind("a", 0, 5)], [2, 4, 4, 3])
assert_eq("a\nb\n\nc".splitlines(), ["a", "b", "", "c"])
assert_eq("-".join(["a", "b"]) + "-".join([]) + "-".join(("c",)), "a-bc")
assert_eq(["ABC dEF".capitalize(), "aBc d".title(), "a1b".isalnum(), "Ab Cd".istitle(), "a B".islower()], ["Abc def", "Abc D", True, True, False])
assert_("web-1".startswith(("db", "web")) and not "web-1".endswith("web"))
assert_eq("abc" * 2 + 2 * "d", "abcabcdd")
assert_eq(["abcde"[1:3], "abcde"[::-1], "abcde"[-2:], "abcde"[5:1:-2], "abcde"[-1]], ["bc", "edcba", "de", "ec", "e"])
assert_("bc" in "abcd" and "x" not in "abcd" and "" in "")
---
# Letters outside of ASCII have no case.
assert_eq(["éa".upper(), "É".lower(), "é".isalpha(), "é".isupper()], ["éA", "É", True, False])
---
# A string is made of bytes; characters are asked for.
assert_eq([len("é"), list("aé".codepoints()), list("aé".codepoint_ords()), list("aé".elem_ords())], [2, ["a", "é"], [97, 233], [97, 195, 169]])
assert_eq(repr("aé".elems()), '"aé".elems()')
assert_eq(repr(["é"[0]]), '["\\xc3"]')
assert_eq([chr(65), chr(0x1F600), ord("é"), ord(b"a")], ["A", "😀", 233, 97])
assert_eq(repr("\n\t\r\\\"'\a\b\f\v\0\x1f\x7f\u200b"), '"\\n\\t\\r\\\\\\"\'\\a\\b\\f\\v\\x00\\x1f\\x7f\\u200b"')
assert_eq("\x41\101\u00e9\U0001F600", "AAé😀")
assert_eq(r"\n" + r'a\'b', "\\na\\'b")
assert_eq("""a
b""" + '''c"d''', "a\nbc\"d")
assert_eq("a\
b", "ab")
---
assert_eq([bytes("é"), bytes([65, 200]), b"ab"[0], b"abc"[::-1], str(b"abc"), list(b"ab".elems())], [b"\xc3\xa9", b"A\xc8", b"a", b"cba", "abc", [97, 98]])
assert_(b"a" < b"b" and 97 in b"ab" and b"b" in b"ab" and b"a" != "a")
assert_eq(repr(b"\x00\xff\n\"é"), 'b"\\x00\\xff\\n\\"é"')
assert_eq(str(b"a\xffb"), "a\ufffdb")
assert_eq(b"a" + b"b" + b"\x00" * 2, b"ab\x00\x00")
---
assert_eq("%s|%r|%d|%x|%X|%o|%c|%c|%%" % ("a", "a", -3, 255, -255, 8, 65, "b"), 'a|"a"|-3|ff|-FF|10|A|b|%')
assert_eq("%(a)s %(b)r" % {"a": 1, "b": "x"}, '1 "x"')
assert_eq("%s" % [1] + "%s" % ((1, 2),), "[1](1, 2)")
assert_eq("{} {}".format(1, "a") + "{0!r} {1!s} {0}".format("a", "b") + "{x!r}{{}}".format(x = "a"), '1 a"a" b a"a"{}')
---
# A string that grows in a loop is not copied each time, and its spare capacity is invisible.
def grow():
    text = ""
    for i in range(20000):
        text += "ab"
    a = text + "x"
    b = text + "y"
    assert_eq([len(text), a[-2:], b[-2:], (a + "z")[-2:]], [40000, "bx", "by", "xz"])

grow()
