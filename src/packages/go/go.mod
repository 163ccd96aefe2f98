module vltava/vltavatest

go 1.21
