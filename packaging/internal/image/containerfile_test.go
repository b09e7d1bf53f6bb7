package main

import "testing"

func TestParseRejectsUnsupportedSyntax(t *testing.T) {
	for _, line := range []string{
		"FROM debian", "RUN true", "COPY file /", "COPY --chmod=644 a/ /b/", `ENV A="b c"`, "ENV A b", "EXPOSE 53/udp",
		"ENTRYPOINT server", `HEALTHCHECK --retries=1 CMD ["a"]`,
	} {
		if new(image).parse(line) == nil {
			t.Errorf("%s is accepted", line)
		}
	}
}
