package lint

import (
	"fmt"
	"go/ast"
	"slices"
	"strings"
	"testing"
)

const (
	ruleText   = "the service and the layers below it do not depend on the text protocol"
	ruleShared = "code that only the server uses is below server"
	ruleTwice  = "the tests of a package make Go compile no part of the server a second time"
	ruleBound  = "readers take their end from ReadBound, not from HighWatermark"
)

func TestSourceFollowsDependencyRules(t *testing.T) {
	judge(t, []string{ruleText, ruleShared}, dependencies(tree(t)))
}

// graph has the packages of this module that each package imports.
type graph map[string][]string

func (g graph) add(s *source) {
	for _, spec := range s.ast.Imports {
		if name, ok := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module); ok {
			g[s.pkg] = append(g[s.pkg], name)
		}
	}
}

// reach adds the direct and indirect imports of a package to seen.
func (g graph) reach(pkg string, seen map[string]bool) {
	for _, name := range g[pkg] {
		if !seen[name] {
			seen[name] = true
			g.reach(name, seen)
		}
	}
}

// dependencies checks the rules that also hold for indirect imports.
func dependencies(files []*source) (found []finding) {
	product := graph{}
	withTests := graph{}
	packages := map[string]bool{}
	for _, s := range files {
		withTests.add(s)
		if !s.test {
			product.add(s)
			packages[s.pkg] = true
		}
	}
	usedOutside := map[string]bool{}
	for pkg := range withTests {
		if !belowAny(pkg, []string{"server", "internal"}) {
			withTests.reach(pkg, usedOutside)
		}
	}
	for pkg := range packages {
		if below(pkg, "internal") && !usedOutside[pkg] {
			found = append(found, finding{rule: ruleShared, place: pkg, what: "no client, plugin or protocol uses it"})
		}
		reached := map[string]bool{}
		product.reach(pkg, reached)
		isCore := below(pkg, "server/internal") && !belowAny(pkg, []string{"server/internal/program", "server/internal/mirror", "server/internal/front"})
		if isCore && reached["protocol/line"] {
			found = append(found, finding{rule: ruleText, place: pkg, what: "it depends on protocol/line"})
		}
	}
	return found
}

func TestNoTestRecompilesTheServer(t *testing.T) {
	judge(t, []string{ruleTwice}, recompilations(tree(t)))
}

// recompilations finds tests that reach their own package through another package of the server. If the tested package
// also has internal tests, Go compiles every package on that path again.
func recompilations(files []*source) (found []finding) {
	product := graph{}
	tests := graph{}
	hasInternalTests := map[string]bool{}
	for _, s := range files {
		if !s.test {
			product.add(s)
			continue
		}
		tests.add(s)
		if !strings.HasSuffix(s.ast.Name.Name, "_test") {
			hasInternalTests[s.pkg] = true
		}
	}
	for pkg := range hasInternalTests {
		for _, imported := range slices.Compact(slices.Sorted(slices.Values(tests[pkg]))) {
			reached := map[string]bool{}
			product.reach(imported, reached)
			if reached[pkg] && below(imported, "server") {
				found = append(found, finding{rule: ruleTwice, place: pkg, what: "move the tests that import " + imported + " to a simtest folder"})
			}
		}
	}
	return found
}

func TestRecompilationsFindsImportThatLeadsBackToTestedPackage(t *testing.T) {
	files := []*source{
		parse(t, "server/program/a.go", []byte(`package program; import _ "`+module+`server/p"`)),
		parse(t, "server/p/a_test.go", []byte(`package p_test; import _ "`+module+`server/program"`)),
	}
	if found := recompilations(files); len(found) != 0 {
		t.Errorf("without internal tests: got %v, want nothing", found)
	}
	files = append(files, parse(t, "server/p/b_test.go", []byte("package p")))
	if found := recompilations(files); len(found) != 1 || found[0].place != "server/p" {
		t.Errorf("with internal tests: got %v, want server/p", found)
	}
}

func TestReadersUseTheReadBound(t *testing.T) {
	judge(t, []string{ruleBound}, bounds(tree(t)))
}

// readers are the packages that pass records to clients, and never report or check a high watermark.
var readers = []string{"server/internal/front", "server/internal/service/handle", "server/internal/service/streams", "server/internal/service/topiccursor"}

func bounds(files []*source) (found []finding) {
	for _, s := range files {
		if s.test || !belowAny(s.pkg, readers) {
			continue
		}
		for n := range ast.Preorder(s.ast) {
			call, ok := n.(*ast.CallExpr)
			if !ok {
				continue
			}
			if method, ok := call.Fun.(*ast.SelectorExpr); ok && method.Sel.Name == "HighWatermark" {
				found = append(found, finding{rule: ruleBound, place: s.path, what: fmt.Sprintf("line %d", s.line(n.Pos()))})
			}
		}
	}
	return found
}
