package config

import "testing"

func TestParseOriginNormalizesLikeBrowsers(t *testing.T) {
	for text, want := range map[string]string{
		"*": "*", "HTTPS://Shop.Example:443/": "https://shop.example", "http://localhost:8080": "http://localhost:8080", "http://[::1]:80": "http://[::1]",
		"shop.example": "", "localhost:80": "", "https://shop.example/cart": "", "https://*.example": "", "null": "", "https://bücher.example": "", "": "",
	} {
		if got, err := parseOrigin(text); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q and %v, want %q", text, got, err, want)
		}
	}
}
