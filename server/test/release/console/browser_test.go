// Package console drives the web console of real servers in headless Chromium. Every test fails on an error of
// JavaScript, a violation of the Content-Security-Policy, a request to another host, or a record that has become markup.
package console

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/go-rod/rod"
	"github.com/go-rod/rod/lib/launcher"
	"github.com/go-rod/rod/lib/proto"

	"github.com/trunkline-mq/trunkline/server/test/harness"
)

var screenshots = flag.String("screenshots", "", "save a wide and a narrow picture of each page in this directory")

// chromium is shared by all tests, and started by the first.
var chromium struct {
	once     sync.Once
	launcher *launcher.Launcher
	browser  *rod.Browser
	err      error
}

func TestMain(m *testing.M) {
	flag.Parse()
	code := harness.Main(m)
	if chromium.browser != nil {
		_ = chromium.browser.Close()
		chromium.launcher.Cleanup()
	}
	os.Exit(code)
}

func launch(path string) {
	chromium.launcher = launcher.New().Bin(path).Leakless(false).NoSandbox(os.Geteuid() == 0).
		Set("disable-gpu").Set("disable-quic").Set("disable-component-update").
		Set("host-resolver-rules", "MAP * ~NOTFOUND, EXCLUDE 127.0.0.1")
	var address string
	if address, chromium.err = chromium.launcher.Launch(); chromium.err != nil {
		return
	}
	browser := rod.New().ControlURL(address).NoDefaultDevice()
	if chromium.err = browser.Connect(); chromium.err == nil {
		chromium.browser = browser
	}
}

var ownURL = regexp.MustCompile(`^(https?://127\.0\.0\.1:|data:)`)

// tab is a page of the browser with cookies of its own.
type tab struct {
	t    *testing.T
	page *rod.Page
	base string
}

func newTab(t *testing.T, s *harness.Server) *tab {
	t.Helper()
	path, err := exec.LookPath("chromium")
	if err != nil {
		harness.Missing(t, "chromium is missing; apt-get install chromium")
	}
	chromium.once.Do(func() { launch(path) })
	b := &tab{t: t, base: "http://" + s.HTTP}
	b.check(chromium.err)
	private, err := chromium.browser.Incognito()
	b.check(err)
	b.page, err = private.Page(proto.TargetCreateTarget{})
	b.check(err)
	b.resize(1360, 800)
	b.check(proto.EmulationSetFocusEmulationEnabled{Enabled: true}.Call(b.page))
	ctx, cancel := context.WithCancel(context.Background())
	var watching sync.WaitGroup
	watching.Go(b.page.Context(ctx).EachEvent(
		func(e *proto.RuntimeExceptionThrown) { t.Errorf("JavaScript: %+v", e.ExceptionDetails.Exception) },
		func(e *proto.LogEntryAdded) {
			if e.Entry.Level == proto.LogLogEntryLevelError && (e.Entry.Source != proto.LogLogEntrySourceNetwork || strings.Contains(e.Entry.URL, "/static/")) {
				t.Errorf("the browser reports: %s", e.Entry.Text)
			}
		},
		func(e *proto.NetworkRequestWillBeSent) {
			if !ownURL.MatchString(e.Request.URL) {
				t.Errorf("a page has requested %s", e.Request.URL)
			}
		},
	))
	t.Cleanup(func() {
		cancel()
		watching.Wait()
		_ = private.Close()
	})
	return b
}

func (b *tab) check(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *tab) patient() *rod.Page { return b.page.Timeout(harness.Patience) }

func (b *tab) resize(width, height int) {
	b.check(b.page.SetViewport(&proto.EmulationSetDeviceMetricsOverride{Width: width, Height: height, DeviceScaleFactor: 1}))
}

// eval returns the result of a JavaScript expression as text, or "" while the browser is between two pages.
func (b *tab) eval(expression string) string {
	got, err := proto.RuntimeEvaluate{Expression: "String(" + expression + ")"}.Call(b.patient())
	if err != nil || got.ExceptionDetails != nil {
		return ""
	}
	return got.Result.Value.Str()
}

// await waits until a JavaScript expression is true in a page that has loaded.
func (b *tab) await(format string, args ...any) {
	b.t.Helper()
	condition, met := fmt.Sprintf(format, args...), false
	defer func() {
		if !met {
			b.t.Logf("%s shows:\n%s", b.eval("location"), b.eval("document.body.innerText"))
		}
	}()
	harness.Eventually(b.t, condition, func() bool {
		return b.eval("!window.left && document.readyState === 'complete' && Boolean("+condition+")") == "true"
	})
	met = true
	if b.eval("document.querySelector('.injected') !== null") == "true" {
		b.t.Errorf("%s has turned text into markup", b.eval("location"))
	}
}

// leave waits until an action has led to another page, or has loaded this one again.
func (b *tab) leave(action func()) {
	b.t.Helper()
	b.eval("window.left = true")
	action()
	b.await("true")
}

func (b *tab) open(path string, texts ...string) {
	b.t.Helper()
	b.leave(func() { b.check(b.patient().Navigate(b.base + path)) })
	b.shows(texts...)
}

// shows waits until the page has each text. Any white space in the page counts as one blank.
func (b *tab) shows(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		b.await(`document.body.innerText.replace(/\s+/g, " ").includes(%q)`, text)
	}
}

func (b *tab) lacks(texts ...string) {
	b.t.Helper()
	for _, text := range texts {
		if got := b.eval("document.body.innerText"); strings.Contains(got, text) {
			b.t.Errorf("%s shows %q:\n%s", b.eval("location"), text, got)
		}
	}
}

// press clicks the first control whose text includes label. Pages replace their parts, so it finds and clicks in one step.
func (b *tab) press(label string) {
	b.t.Helper()
	b.await(`(e => e && (e.click(), true))([...document.querySelectorAll("a, button, `+
		`summary, label")].find(e => e.checkVisibility() && e.textContent.includes(%q)))`, label)
}

// follow presses a link or a button that leads to a page.
func (b *tab) follow(label string, texts ...string) {
	b.t.Helper()
	find := fmt.Sprintf(`[...document.querySelectorAll("a, button")].find(e => e.checkVisibility() && e.textContent === %q)`, label)
	b.await("%s", find)
	b.leave(func() { b.eval(find + ".click()") })
	b.shows(texts...)
}

// fill types into the field with a name.
func (b *tab) fill(name, text string) {
	b.t.Helper()
	b.await("(e => (e.focus(), e.value = '', document.activeElement === e))(document.getElementsByName(%q)[0])", name)
	b.check(b.patient().InsertText(text))
}

// looksWhole checks that the page fits a wide and a narrow window, and that all controls have a name.
func (b *tab) looksWhole(name string) {
	b.t.Helper()
	for _, size := range [][2]int{{400, 1600}, {1360, 800}} {
		width := size[0]
		b.resize(width, size[1])
		b.await("innerWidth === %d && document.documentElement.scrollWidth <= innerWidth", width)
		if *screenshots != "" {
			picture, err := b.patient().Screenshot(false, nil)
			b.check(err)
			b.check(os.WriteFile(filepath.Join(*screenshots, fmt.Sprintf("%d-%s.png", width, name)), picture, 0o644))
		}
	}
	b.await(`[...document.querySelectorAll("input:not([type=hidden]), select, textarea")].every(e => e.labels.length || e.ariaLabel)`)
}
