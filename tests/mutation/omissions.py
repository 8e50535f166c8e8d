"""The mistakes of leaving something out: a step, a guard, half of a condition, or an argument.

mutmut changes operators and numbers, but removes none of these. Each function here gives the variants of one node.
"""

import libcst
from libcst import matchers as m

ALWAYS = libcst.Name("True")
NEVER = libcst.Name("False")

LOGGING = m.Expr(value=m.Call(func=m.Attribute(value=m.Name("logger") | m.Name("log"))))
#: An assignment to a local name is missing here, since its first use would fail at once.
STEP = (
    m.Expr(value=m.Call() | m.Await() | m.Yield(value=m.From()))
    | m.Assign(targets=[m.AssignTarget(target=m.Attribute() | m.Subscript()), m.ZeroOrMore()])
    | m.AugAssign()
    | m.Del()
)
EXIT = m.SimpleStatementLine(body=[m.Raise() | m.Return() | m.Continue() | m.Break()])
BOUND = m.Call(func=m.Name("min") | m.Name("max"), args=[m.Arg(keyword=None), m.Arg(keyword=None)])


def without_step(node):
    if m.matches(node, STEP) and not m.matches(node, LOGGING):
        yield libcst.Pass()


def without_one_target(node):
    if len(node.targets) > 1:
        for target in node.targets:
            yield node.with_changes(targets=[each for each in node.targets if each is not target])


def without_condition(node):
    """A guard that leaves early is never taken. Any other block without an ``else`` always is."""
    if m.matches(node.body.body[-1], EXIT):
        yield node.with_changes(test=NEVER)
    elif node.orelse is None:
        yield node.with_changes(test=ALWAYS)


def without_filter(node):
    yield node.with_changes(test=ALWAYS)


def without_one_operand(node):
    for operand in (node.left, node.right):
        yield operand.with_changes(lpar=[libcst.LeftParen()], rpar=[libcst.RightParen()])


def without_bound(node):
    if m.matches(node, BOUND):
        for argument in node.args:
            yield argument.value.with_changes(lpar=[libcst.LeftParen()], rpar=[libcst.RightParen()])


def without_keyword(node):
    for argument in node.args:
        if argument.keyword is not None:
            yield node.with_changes(args=[each for each in node.args if each is not argument])


def without_one_choice(node):
    if m.matches(node, m.ComparisonTarget(operator=m.In() | m.NotIn(), comparator=m.Tuple())):
        choices = node.comparator.elements
        for choice in choices:
            rest = [each.with_changes(comma=libcst.Comma()) for each in choices if each is not choice]
            yield node.with_changes(comparator=node.comparator.with_changes(elements=rest))


#: In the form of mutmut's list: the nodes that it applies to, its kind, and the function.
OMISSIONS = [
    (libcst.BaseSmallStatement, "omission", without_step),
    (libcst.Assign, "omission", without_one_target),
    (libcst.If, "omission", without_condition),
    (libcst.CompIf, "omission", without_filter),
    (libcst.BooleanOperation, "omission", without_one_operand),
    (libcst.Call, "omission", without_bound),
    (libcst.Call, "omission", without_keyword),
    (libcst.ComparisonTarget, "omission", without_one_choice),
]
