package lint

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/types"
	"slices"
	"strings"
	"testing"
)

const ruleClock = "a test lets time pass only under the fake clock: no bare <-time.After in real time"

// realTimeFolders have the measurements and the long fault runs, for which real durations are the input.
var realTimeFolders = []string{"server/test/bench", "server/test/release/chaos"}

func TestTestsDoNotWaitInRealTime(t *testing.T) { judge(t, []string{ruleClock}, clocks(tree(t))) }

// clocks finds the bare waits that a test reaches without starting a fake clock. It follows names through the test files
// of a folder, and treats the methods of a type as a part of that type.
func clocks(files []*source) (found []finding) {
	folders := map[string]*clockWalk{}
	for _, s := range files {
		if !s.test || belowAny(s.pkg, realTimeFolders) {
			continue
		}
		if folders[s.pkg] == nil {
			folders[s.pkg] = &clockWalk{
				declared: map[string][]declaration{},
				visited:  map[string]bool{},
				runners:  map[string]bool{"synctest.Test": true, "sim.Run": true},
				waits:    map[string][]int{},
			}
		}
		folders[s.pkg].declare(s)
	}
	for _, w := range folders {
		for name := range w.declared {
			if strings.HasPrefix(name, "Test") || strings.HasPrefix(name, "Fuzz") || strings.HasPrefix(name, "Example") {
				w.follow(name)
			}
		}
		for file, lines := range w.waits {
			found = append(found, finding{rule: ruleClock, place: file, size: len(lines), what: fmt.Sprint("lines ", lines)})
		}
	}
	return found
}

type declaration struct {
	file *source
	node ast.Node
}

// clockWalk visits the test code of one folder that runs in real time.
type clockWalk struct {
	declared map[string][]declaration
	visited  map[string]bool
	runners  map[string]bool  // functions that run their arguments under the fake clock
	waits    map[string][]int // line numbers by file
}

func (w *clockWalk) declare(s *source) {
	ast.Inspect(s.ast, func(n ast.Node) bool {
		add := func(name string) { w.declared[name] = append(w.declared[name], declaration{s, n}) }
		switch n := n.(type) {
		case *ast.FuncDecl:
			add(cmp.Or(receiver(n), n.Name.Name))
			if n.Recv != nil {
				add("." + n.Name.Name)
			}
		case *ast.TypeSpec:
			add(n.Name.Name)
		case *ast.ValueSpec:
			for _, name := range n.Names {
				add(name.Name)
			}
		default:
			return true
		}
		return false
	})
}

func (w *clockWalk) follow(name string) {
	if w.visited[name] || name == "_" {
		return
	}
	w.visited[name] = true
	for _, d := range w.declared[name] {
		w.visit(d.file, d.node)
	}
}

func (w *clockWalk) visit(s *source, node ast.Node) {
	var selectCase ast.Stmt
	ast.Inspect(node, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.CallExpr:
			if name := callee(n); w.isFakeClock(name) {
				w.follow(name)
				return false
			}
		case *ast.RangeStmt:
			if w.startsFakeClock(n.Body) { // the rows of the table run under that clock
				w.visit(s, n.Body)
				return false
			}
		case *ast.FuncDecl: // a signature creates no value
			w.visit(s, n.Body)
			return false
		case *ast.FuncType:
			return false
		case *ast.SelectorExpr:
			w.visit(s, n.X)
			return false
		case *ast.Ident:
			w.follow(n.Name)
		case *ast.CommClause:
			selectCase = n.Comm
		case *ast.ExprStmt:
			if n != selectCase && strings.HasPrefix(types.ExprString(n.X), "<-time.After(") {
				w.waits[s.path] = append(w.waits[s.path], s.line(n.Pos()))
			}
		}
		return true
	})
}

// callee returns the name of the called function. The name of an unexported method begins with a dot.
func callee(call *ast.CallExpr) string {
	switch f := call.Fun.(type) {
	case *ast.Ident:
		return f.Name
	case *ast.SelectorExpr:
		if !f.Sel.IsExported() {
			return "." + f.Sel.Name
		}
		return types.ExprString(f)
	}
	return ""
}

// isFakeClock reports whether a function starts a fake clock, directly or through other functions.
func (w *clockWalk) isFakeClock(name string) bool {
	if _, known := w.runners[name]; !known {
		w.runners[name] = false // ends a recursion
		w.runners[name] = slices.ContainsFunc(w.declared[name], func(d declaration) bool { return w.startsFakeClock(d.node) })
	}
	return w.runners[name]
}

func (w *clockWalk) startsFakeClock(node ast.Node) bool {
	for n := range ast.Preorder(node) {
		if call, ok := n.(*ast.CallExpr); ok && w.isFakeClock(callee(call)) {
			return true
		}
	}
	return false
}

func TestClocksFindOnlyWaitsInRealTime(t *testing.T) {
	const helpers = `package p
func wait() { <-time.After(1) }
func run(test func()) { sim.Run(t, test) }
func (example) run(test func()) { run(test) }
type slow struct{}
func (slow) Read() { <-time.After(1) }
`
	for body, want := range map[string]int{
		"<-time.After(1)":                      1,
		"for ; ; <-time.After(1) {}":           1,
		"select { case <-c: <-time.After(1) }": 1,
		"wait()":                               1,
		"use(slow{})":                          1,
		"sim.Run(t, wait); wait()":             1,
		"rows[0].run(wait)":                    0,
		"run(wait)":                            0,
		"for _, row := range []func(){wait} { run(row) }": 0,
		"for _, row := range []func(){wait} { row() }":    1,
		"sim.Run(t, wait)":                           0,
		"synctest.Test(t, func() { use(slow{}) })":   0,
		"select { case <-c: case <-time.After(1): }": 0,
	} {
		file := parse(t, "p/a_test.go", []byte(helpers+"func TestA() { "+body+" }"))
		if found := clocks([]*source{file}); len(found) != want {
			t.Errorf("%s: found %+v", body, found)
		}
	}
}
