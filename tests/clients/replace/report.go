package main

import (
	"fmt"
	"maps"
	"slices"
)

// printResults prints a Markdown table with the figures of both runs.
func printResults(alone, replaced result) {
	row := func(name string, value func(result) any) {
		fmt.Printf("| %s | %v | %v |\n", name, value(alone), value(replaced))
	}
	fmt.Println("| | Go servers alone | replaced and back |")
	fmt.Println("| --- | ---: | ---: |")
	row("confirmed messages per second", func(r result) any { return int(r.rate) })
	row("reconnects of clients", func(r result) any { return r.reconnects })
	for at, kind := range kinds {
		row(kind.name+": lost there + back", func(r result) any {
			total := r.totals[at]
			return fmt.Sprintf("%d + %d of %d", total.lost[0], total.lost[1], total.expected)
		})
		row(kind.name+": longest gap", func(r result) any {
			return fmt.Sprintf("%d ms", r.totals[at].gap.Milliseconds())
		})
		row(kind.name+": arrived twice", func(r result) any { return r.totals[at].repeated })
	}
	texts := maps.Clone(alone.errors)
	maps.Copy(texts, replaced.errors)
	for _, text := range slices.Sorted(maps.Keys(texts)) {
		row("Go members log `[ERR] "+text+"`", func(r result) any { return r.errors[text] })
	}
	if len(texts) == 0 {
		row("Go members log `[ERR]`", func(result) any { return 0 })
	}
}
