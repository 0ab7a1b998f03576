x = [1, 2, 3]
assert_eq([x.pop(-2), x, x.index(3), x.index(3, -1)], [2, [1, 3], 1, 1])
x.insert(0, 0)
x.insert(-1, 2)
x.insert(99, 4)
x.extend((5,))
x.extend(x)
x.remove(4)
assert_eq(x, [0, 1, 2, 3, 5, 0, 1, 2, 3, 4, 5])
x.clear()
assert_eq(x, [])
assert_eq([1] + [2] * 2 + 2 * [3] + [4] * -1, [1, 2, 2, 3, 3])
assert_eq((1,) + (2,) * 2, (1, 2, 2))
assert_eq([[1, 2, 3][-1], (1, 2, 3)[1:], [1, 2, 3, 4][::2], [1, 2, 3][::-1], [1, 2][5:], [1, 2][:-5]], [3, (2, 3), [1, 3], [3, 2, 1], [], []])
assert_(2 in [1, 2] and 3 not in (1, 2) and [1] < [1, 0] and (2,) > (1, 5))
a, (b, [c, d]) = 1, (2, (3, 4))
assert_eq([a, b, c, d], [1, 2, 3, 4])
---
# += changes a list in place, + makes a new one; the same for | of dicts.
def f():
    x = [1]
    y = x
    x += (2,)
    assert_eq(y, [1, 2])
    x = x + [3]
    assert_eq([x, y], [[1, 2, 3], [1, 2]])
    z = {1: 2}
    w = z
    z |= {3: 4}
    assert_eq(w, {1: 2, 3: 4})
    z = z | {5: 6}
    assert_eq([len(w), len(z)], [2, 3])
    s = set([1])
    t = s
    s |= set([2])
    assert_eq([len(s), len(t)], [2, 1])

f()
---
d = {"b": 1, "a": 2}
d.update([("c", 3)], d = 4)
assert_eq([d.keys(), d.values(), d.items()], [["b", "a", "c", "d"], [1, 2, 3, 4], [("b", 1), ("a", 2), ("c", 3), ("d", 4)]])
assert_eq([d.popitem(), d.pop("a"), d.pop("x", 0), d.get("y"), d.get("y", 5), d.setdefault("q", 6)], [("b", 1), 2, 0, None, 5, 6])
d["c"] = 7
assert_eq(str(d), '{"c": 7, "d": 4, "q": 6}')
assert_eq({1: 2, 3: 4}, {3: 4, 1: 2})
assert_eq({(1, "a"): 1}[(1, "a")], 1)
assert_eq(dict([(1, 2), [3, 4]], a = 5), {1: 2, 3: 4, "a": 5})
assert_eq({k: v for k, v in {"a": 1}.items()}, {"a": 1})
---
# The order stays that of insertion, whatever is removed.
def churn():
    d = {}
    for i in range(3000):
        d[i] = i
        if i % 3:
            d.pop(i)
    for i in range(3, 1500, 3):
        d.pop(i)
    d[3] = "again"
    assert_eq(len(d), 502)
    assert_eq([d.keys()[0], d.keys()[1], d.keys()[-1]], [0, 1500, 3])
    for i in range(501):
        d.popitem()
    assert_eq(d, {3: "again"})

churn()
---
s = set([1, 2, 3])
t = set([3, 4])
assert_eq([s | t, s & t, s - t, s ^ t], [set([1, 2, 3, 4]), set([3]), set([1, 2]), set([1, 2, 4])])
assert_eq([s.union([4], [5]), s.difference([1], [2]), s.intersection([1, 2], [2])], [set([1, 2, 3, 4, 5]), set([3]), set([2])])
assert_eq(s.symmetric_difference([3, 4]), set([1, 2, 4]))
assert_(s.issubset([1, 2, 3, 4]) and s.issuperset([1]) and s < set([1, 2, 3, 4]) and not s < s and s >= s and 1 in s)
s.update([7], t)
s.add(8)
s.discard(9)
s.remove(1)
assert_eq(str(s), "set([2, 3, 7, 4, 8])")
assert_eq([s.pop(), len(s), list(s)], [2, 4, [3, 7, 4, 8]])
---
assert_eq([range(10)[2:5], range(10)[::-1], list(range(10, 0, -3)), len(range(0, 10, 3))], [range(2, 5), range(9, -1, -1), [10, 7, 4, 1], 4])
assert_(range(0) == range(1, 1) and 2.0 in range(5) and 5.5 not in range(9) and 1 << 70 not in range(9))
assert_eq(str([range(5), range(1, 5), range(0, 5, 2)]), "[range(5), range(1, 5), range(0, 5, 2)]")
assert_eq(len(range(-9223372036854775807, 9223372036854775807, 9223372036854775807)), 2)
---
assert_eq([enumerate(["a", "b"], 3), zip([1, 2], ("a", "b", "c")), reversed([1, 2]), tuple([1]), list({1: 2})], [[(3, "a"), (4, "b")], [(1, "a"), (2, "b")], [2, 1], (1,), [1]])
assert_eq(sorted([(1, "b"), (1, "a"), (0, "c")], key = lambda x: x[0], reverse = True), [(1, "b"), (1, "a"), (0, "c")])
assert_eq(sorted(["b", "A", "c"], key = lambda x: x.upper()), ["A", "b", "c"])
assert_eq([max([1, 5, 3], key = lambda x: -x), min(3, 1, 2), max("a", "b"), min([[2], [1, 9]])], [1, 1, "b", [1, 9]])
assert_(all([]) and not any([]) and any([0, 1]) and not all([0, 1]))
---
# A value that contains itself can be printed, but not compared.
x = [1]
x.append(x)
y = {}
y["y"] = (y, x)
assert_eq(str(x), "[1, [...]]")
assert_eq(str(y), '{"y": ({...}, [1, [...]])}')
