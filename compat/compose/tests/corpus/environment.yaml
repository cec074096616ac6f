# A name without a value takes the caller's, and is left out if there is none. An empty value stays.
services:
  list: {image: web, environment: ["A=1", "B=a=b", "EMPTY=", OUTSIDE, NOWHERE, "A=2"]}
  map: {image: web, environment: {A: 1, FLAG: true, NO: no, EMPTY: "", OUTSIDE: , NOWHERE: }}
